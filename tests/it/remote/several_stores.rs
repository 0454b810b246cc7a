//! Segments in several stores: new ones go where the properties say, old ones stay where they are, both are read as one log.

use std::path::Path;

use strandline_broker::Server;
use strandline_tests::{TestBroker, eventually};

use crate::{TIERED, delete_topic, offloaded, produce, read_all};

const URL: &str = "strandline.remote.store.archive.url";
const COPY_STORE: &str = "strandline.remote.copy.store";

/// Segments that are in a store.
fn segments(store: &Path) -> usize {
    fn walk(directory: &Path) -> usize {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let counts = entries.map(|entry| match entry.path() {
            path if path.is_dir() => walk(&path),
            path => usize::from(path.extension().is_some_and(|e| e == "log")),
        });
        counts.sum()
    }
    walk(&store.join("segments"))
}

#[tokio::test(flavor = "multi_thread")]
async fn new_segments_go_to_another_store_and_all_are_one_log() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let (first, archive) = (broker.path().join("remote"), broker.path().join("archive"));
    let mut client = broker.client().await;
    client.create_topic("before", 1, &TIERED).await.unwrap();
    let before = produce(&mut client, "before", 1000, 200).await;
    offloaded(&mut client, "before").await;
    let in_first = segments(&first);
    assert_eq!(in_first, 11);

    broker.stop().await;
    broker.set_property(URL, &format!("file://{}", archive.display()));
    broker.set_property(COPY_STORE, "archive");
    broker.resume().await;
    let mut client = broker.client().await;
    client.create_topic("after", 1, &TIERED).await.unwrap();
    let after = produce(&mut client, "after", 1000, 200).await;
    offloaded(&mut client, "after").await;
    assert_eq!((segments(&first), segments(&archive)), (in_first, 11));
    assert!(
        archive.join("strandline-store.json").exists(),
        "the cluster has marked it"
    );
    assert_eq!(read_all(&mut client, "before", 0).await, before);
    assert_eq!(read_all(&mut client, "after", 0).await, after);

    // Another cluster may not have it, and this one may not forget it.
    let other = TestBroker::prepare_tiered(&[
        (URL, &format!("file://{}", archive.display())),
        (COPY_STORE, "archive"),
    ]);
    let refused = Server::start(other.settings()).await.err();
    let refused = refused.expect("it is another cluster's").to_string();
    assert!(refused.contains("belongs to cluster"), "{refused}");
    assert!(refused.starts_with(URL), "{refused}");

    broker.stop().await;
    broker.set_property(COPY_STORE, "");
    broker.set_property(URL, "");
    let refused = Server::start(broker.settings()).await.err();
    let refused = refused.expect("segments lie there").to_string();
    assert!(refused.starts_with(URL), "{refused}");
    broker.set_property(URL, &format!("file://{}", archive.display()));
    broker.resume().await;

    delete_topic(&broker.address(), "after").await;
    eventually("the archive is empty", || async {
        (segments(&archive) == 0).then_some(())
    })
    .await;
    assert_eq!(segments(&first), in_first);
    broker.stop().await;
}
