//! The errors, the authorization and the audit of the routes that change something.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_get_their_reasons() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    filled(&broker, "t", &[], 10).await;
    let expect = async |path: &str, status, reason: &str| {
        let (found, body) =
            request(&broker.http_address(), &format!("POST /tier/{path}"), "").await;
        assert!(
            found == status && body.to_string().contains(reason),
            "{path}: {found} {body}"
        );
    };
    for path in ["clone?topic=t&to=u", "undelete?topic=u", "restore-points"] {
        expect(path, 409, INTERVAL).await;
    }
    set(&broker, BROKER_RESOURCE, "", &[ON_REQUEST]).await;
    set(
        &broker,
        TOPIC_RESOURCE,
        "t",
        &[("strandline.remote.restore.point.enable", "false")],
    )
    .await;
    for (path, status, reason) in [
        ("clone?topic=t&to=t", 400, "already exists"),
        ("clone?topic=t&to=u", 400, "enable=false"),
        ("clone?topic=t&to=a%2Fb", 400, "a/b"),
        ("clone?topic=t&to=__consumer_offsets", 400, "internal"),
        ("clone?topic=u&to=v", 404, "does not exist"),
        ("undelete?topic=u", 404, "no restore point"),
        ("scrub?cursor=x", 400, "cursor"),
        ("scrub?topic=u", 404, "does not exist"),
        ("restore/finish", 200, "false"),
    ] {
        expect(path, status, reason).await;
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_need_alter_and_the_same_origin_and_are_audited() {
    let mut broker = TestBroker::prepare_tiered(&[
        ON_REQUEST,
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("strandline.http.readers", "User:ANONYMOUS"),
    ]);
    let audit = broker.path().join("audit.log");
    broker.set_property("strandline.audit.log", &audit.display().to_string());
    for (super_user, headers) in [
        ("User:admin", ""),
        ("User:ANONYMOUS", "Origin: http://site.example\r\n"),
    ] {
        broker.set_property("super.users", super_user);
        broker.resume().await;
        for path in [
            "clone?topic=t&to=u",
            "undelete?topic=t",
            "restore-points",
            "restore/finish",
            "scrub",
        ] {
            assert_eq!(
                request(
                    &broker.http_address(),
                    &format!("POST /tier/{path}"),
                    headers
                )
                .await
                .0,
                403,
                "{path}"
            );
        }
        assert_eq!(
            request(&broker.http_address(), "GET /tier/restore-points", "")
                .await
                .0,
            200
        );
        broker.stop().await;
    }
    broker.resume().await;
    filled(&broker, "t", &[], 10).await;
    post(&broker, "/tier/clone?topic=t&to=u").await;
    broker.stop().await;
    let lines = fs::read_to_string(audit).unwrap();
    let clones = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .filter(|line| line["request"] == "POST /tier/clone" && line["query"] == "topic=t&to=u");
    assert_eq!(
        clones
            .map(|line| line["decision"].clone())
            .collect::<Vec<_>>(),
        ["denied", "denied", "allowed"]
    );
}
