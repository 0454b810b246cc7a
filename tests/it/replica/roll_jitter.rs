//! `segment.jitter.ms` spreads the rolls of partitions.

use crate::replica::compaction_settings::set;
use crate::*;

pub(crate) const JITTER: (&str, &str) = ("log.roll.jitter.ms", "86400000");

#[tokio::test(flavor = "multi_thread")]
async fn the_jitter_rolls_some_partitions_of_old_and_new_topics_early() {
    const PARTITIONS: i32 = 24;
    let broker = TestBroker::start(&[("log.roll.ms", JITTER.1)]).await;
    let mut client = broker.client().await;
    client.create_topic("old", PARTITIONS, &[]).await.unwrap();
    set(&broker, 4, "", &[JITTER]).await;
    client.create_topic("new", PARTITIONS, &[]).await.unwrap();
    for topic in ["old", "new"] {
        let mut rolled = 0;
        for partition in 0..PARTITIONS {
            for age_ms in [43_200_000, 0] {
                let record = RecordToWrite {
                    timestamp: timestamp(0) - age_ms,
                    ..RecordToWrite::default()
                };
                client
                    .produce(topic, partition, Compression::None, &[record])
                    .await
                    .unwrap();
            }
            let second = format!("log/{topic}-{partition}/{:020}.log", 1);
            rolled += i32::from(broker.path().join(second).exists());
        }
        assert!((1..PARTITIONS).contains(&rolled), "{topic}: {rolled}");
    }
}
