//! Dynamic security values that are unusable at a start: stored by release 6b1f8dc, which validated
//! nothing, or validated while their file existed.

use strandline_broker::Server;
use strandline_metadata::ConfigResource;
use strandline_metadata::controller::{Command, ConfigChange, ConfigOperation};
use strandline_types::BrokerId;

use super::dynamic::{CLIENT_AUTH, JAAS, KEY_STORE, Secured, WITHOUT_BOB};
use super::*;

/// Stores values as a broker of release 6b1f8dc does.
async fn store(cluster: &Secured, values: &[(&str, &str)]) {
    let changes = values.iter().map(|(key, value)| ConfigChange {
        key: (*key).to_owned(),
        operation: ConfigOperation::Set,
        value: Some((*value).to_owned()),
    });
    let command = Command::AlterConfigs {
        resource: ConfigResource::Broker(Some(BrokerId(1))),
        changes: changes.collect(),
    };
    cluster.nodes.quorum(1).submit(command).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_value_undoes_no_restriction_and_can_be_deleted() {
    let mut cluster = Secured::start(1).await;
    let moved = cluster.listeners(1, &["NEW"]);
    let with_new = cluster.listeners(1, &["SASL", "SSL", "OPEN", "NEW"]);
    let reference = USERS.replace("=\"bob\"", "=\"${file:/p:bob}\"");
    for values in [
        &[(KEY_STORE, "/none.pem"), (JAAS, WITHOUT_BOB)][..],
        &[(JAAS, WITHOUT_BOB.trim_end_matches(';'))],
        &[(JAAS, &reference)],
        &[(JAAS, r#"M required user_admin="admin" user_alice="alice";"#)],
        &[(JAAS, WITHOUT_BOB), ("listeners", &moved)],
        &[
            (JAAS, WITHOUT_BOB),
            ("listeners", &with_new),
            ("listener.name.SSL.ssl.client.auth", "none"),
        ],
    ] {
        let values = [values, &[(CLIENT_AUTH, "required")]].concat();
        store(&cluster, &values).await;
        cluster.restart().await;
        assert_eq!(cluster.admitted().await, "admin alice open", "{values:?}");
        let by_reference = sasl("PLAIN", "bob", "${file:/p:bob}");
        assert!(!is_admitted(&cluster.address(1, "SASL"), &by_reference).await);
        for (key, _) in values {
            cluster.change(&[(key, None)]).await.unwrap();
        }
        assert_eq!(
            cluster.admitted().await,
            "admin alice bob no-certificate open"
        );
    }
    for warning in [
        "/none.pem",
        "only a part of it counts",
        "an earlier release stored it",
    ] {
        assert!(
            !logged(&["dynamic setting", warning]).is_empty(),
            "{warning}"
        );
    }
    // The same value counts once this release has validated it.
    store(&cluster, &[("listeners", &with_new)]).await;
    cluster
        .change(&[("listeners", Some(&with_new))])
        .await
        .unwrap();
    assert!(cluster.admitted().await.ends_with("open new"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_validated_restriction_whose_file_is_gone_stops_the_start() {
    const TRUST_STORE: &str = "listener.name.ssl.ssl.truststore.location";
    let mut cluster = Secured::start(1).await;
    let (other, key) = (Certificates::new(), cluster.files.path("copy.pem"));
    std::fs::copy(cluster.files.path("broker.pem"), &key).unwrap();
    let trusted = other.trusted();
    let changes = [
        (TRUST_STORE, Some(&*trusted)),
        (CLIENT_AUTH, Some("required")),
        (KEY_STORE, key.to_str()),
    ];
    cluster.change(&changes).await.unwrap();
    // The key store of the file admits nobody else.
    std::fs::remove_file(&key).unwrap();
    cluster.restart().await;
    assert_eq!(cluster.admitted().await, "admin alice bob open");
    drop(other);
    cluster.nodes.stop(1).await;
    let error = Server::start(cluster.nodes.settings(1))
        .await
        .err()
        .unwrap()
        .to_string();
    assert!(
        error.contains("strandline.ignored.dynamic.configs") && error.contains(TRUST_STORE),
        "{error}"
    );
    cluster.configure(1, &[("strandline.ignored.dynamic.configs", TRUST_STORE)]);
    cluster.nodes.resume(1).await;
    cluster.change(&[(TRUST_STORE, None)]).await.unwrap();
    cluster.configure(1, &[]);
    cluster.restart().await;
    assert_eq!(cluster.admitted().await, "admin alice bob open");
}
