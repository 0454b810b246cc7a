//! A store whose keys are rotated or whose address moves, and prefixes with two spellings.

use strandline_tests::{Fault, Forwarder};

use crate::*;

const URL: &str = "strandline.remote.store.url";
const NO_CACHE: [(&str, &str); 2] = [
    ("strandline.remote.cache.bytes", "0"),
    ("strandline.remote.cache.memory.bytes", "0"),
];

/// Creates a tiered topic, fills it, and waits until its sealed segments are only in the store.
async fn offload(broker: &TestBroker, topic: &str) -> Vec<Bytes> {
    let mut client = broker.client().await;
    client.create_topic(topic, 1, &TIERED).await.unwrap();
    let values = produce(&mut client, topic, 1000, 200).await;
    offloaded(&mut client, topic).await;
    values
}

async fn read_remote(broker: &TestBroker, topic: &str) -> Vec<Bytes> {
    eventually("remote reads work", || async {
        let mut client = broker.client().await;
        fetch_until_result(&mut client, topic, 0, 100_000)
            .await
            .ok()
    })
    .await;
    read_all(&mut broker.client().await, topic, 0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_behind_a_file_reference_are_read_again() {
    let (s3, directory) = (S3Server::start().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("keys");
    let reference = |name: &str| format!("${{file:{}:{name}}}", file.display());
    std::fs::write(&file, "id=first\nsecret=a\n").unwrap();
    s3.accept_only("first");
    let (id, secret) = (reference("id"), reference("secret"));
    let properties = [
        ("strandline.remote.store.access.key.id", &*id),
        ("strandline.remote.store.secret.access.key", &*secret),
        NO_CACHE[0],
        NO_CACHE[1],
    ];
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &properties).await;
    let before = offload(&broker, "before").await;

    // While the file is being replaced, the current keys stay.
    std::fs::write(&file, "").unwrap();
    eventually("a warning", || async {
        strandline_tests::logged(&["were not renewed", &file.display().to_string()]).pop()
    })
    .await;
    assert_eq!(read_remote(&broker, "before").await, before);

    s3.accept_only("second");
    std::fs::write(&file, "id=second\nsecret=b\n").unwrap();
    let after = offload(&broker, "after").await;
    assert_eq!(read_remote(&broker, "before").await, before);
    assert_eq!(read_remote(&broker, "after").await, after);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_dead_connection_replaces_the_whole_pool() {
    use strandline_tiering::store::{RemoteStore, RemoteStoreConfig};
    let s3 = S3Server::start().await;
    let path = Forwarder::start("127.0.0.1:0", s3.endpoint().trim_start_matches("http://")).await;
    let config = RemoteStoreConfig {
        url: "s3://cold/prefix".into(),
        endpoint: Some(format!("http://{}", path.address())),
        region: None,
        access_key_id: Some("id".into()),
        secret_access_key: Some(strandline_types::Secret::new("secret")),
        create_bucket: true,
    };
    let store = RemoteStore::connect(&config).await.unwrap();
    store.prepare().await.unwrap();
    let read = || strandline_tiering::marker::read_marker(&store);
    s3.inject(
        "GET",
        "",
        8,
        Fault::SlowFirstByte(std::time::Duration::from_millis(200)),
    );
    futures::future::try_join_all((0..8).map(|_| read()))
        .await
        .unwrap();
    path.forget();
    for _ in 0..8 {
        assert_eq!(read().await.unwrap(), None);
    }
    assert_eq!(path.swallowed(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_loads_a_chunk_once_even_if_no_cache_keeps_it() {
    let s3 = S3Server::start().await;
    let properties = [
        NO_CACHE[0],
        NO_CACHE[1],
        ("remote.fetch.max.wait.ms", "30000"),
    ];
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &properties).await;
    let values = offload(&broker, "t").await;
    let (mut client, gets) = (broker.client().await, s3.count("GET", ".log"));
    let fetched = client
        // Room for one segment.
        .fetch("t", 0, 0, 25_000, std::time::Duration::ZERO)
        .await
        .unwrap();
    let fetched: Vec<Bytes> = fetched
        .into_iter()
        .filter_map(|record| record.value)
        .collect();
    assert_eq!(fetched, values[..90]);
    assert_eq!(s3.count("GET", ".log") - gets, 1);
    broker.stop().await;
}

fn all_keys_begin_with(s3: &S3Server, prefix: &str) {
    let keys = s3.keys();
    assert!(
        keys.len() > 20 && keys.iter().all(|key| key.starts_with(prefix)),
        "{keys:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_prefix_is_stored_as_written_even_if_a_policy_allows_nothing_else() {
    let s3 = S3Server::start().await;
    s3.inject("GET", "team%7E1/strandline", u32::MAX, Fault::Forbidden);
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[(URL, "s3://cold/team~1")]).await;
    let values = offload(&broker, "t").await;
    all_keys_begin_with(&s3, "cold/team~1/");
    broker.stop().await;
    broker.resume().await;
    assert_eq!(read_remote(&broker, "t").await, values);
    delete_topic(&broker.address(), "t").await;
    eventually("the segments are deleted", || async {
        (!s3.keys().iter().any(|key| key.contains("segments"))).then_some(())
    })
    .await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_under_an_encoded_prefix_opens_and_grows_there_even_after_a_start_without_the_store() {
    expected_errors::allow_failing_store();
    let s3 = S3Server::start().await;
    let properties = [(URL, "s3://cold/team~1"), NO_CACHE[0], NO_CACHE[1]];
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &properties).await;
    let before = offload(&broker, "before").await;
    for (from, to) in [("team~1", "team%7E1"), ("team%7E1", "team~1")] {
        broker.stop().await;
        s3.rename(&format!("cold/{from}/"), &format!("cold/{to}/"));
        s3.inject("GET", "strandline-store.json", u32::MAX, Fault::SlowDown);
        broker.resume().await;
        let (mut client, gets) = (broker.client().await, s3.count("GET", "segments/"));
        let fetched = client
            .fetch("before", 0, 0, 1000, std::time::Duration::from_millis(100))
            .await;
        assert!(fetched.unwrap_or_default().is_empty());
        assert_eq!(
            s3.count("GET", "segments/"),
            gets,
            "no read under a guessed prefix"
        );

        s3.heal();
        assert_eq!(read_remote(&broker, "before").await, before);
        let topic = format!("after-{}", to.len());
        let after = offload(&broker, &topic).await;
        assert_eq!(read_remote(&broker, &topic).await, after);
        all_keys_begin_with(&s3, &format!("cold/{to}/"));
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_start_outlasts_the_rotation_of_its_keys() {
    expected_errors::allow_failing_store();
    let (s3, directory) = (S3Server::start().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("keys");
    std::fs::write(&file, "id=revoked\n").unwrap();
    let id = format!("${{file:{}:id}}", file.display());
    let properties = [("strandline.remote.store.access.key.id", &*id)];
    let rotate = async {
        eventually("the old key is in use", || async { s3.requests().pop() }).await;
        std::fs::write(&file, "id=new\n").unwrap();
        s3.accept_only("new");
    };
    let endpoint = s3.endpoint();
    let (mut broker, ()) = tokio::join!(TestBroker::start_on_s3(&endpoint, &properties), rotate);
    let values = offload(&broker, "t").await;
    assert_eq!(read_remote(&broker, "t").await, values);
    broker.stop().await;
}
