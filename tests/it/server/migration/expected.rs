//! The contents of the archives, as checks on a running cluster.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use strandline_client::{Client, ClientOptions, Cluster, committed};
use strandline_metadata::ConfigResource;
use strandline_metadata::controller::KnownRemoteStore;
use strandline_metadata::features::{STRANDLINE_VERSION, supported};
use strandline_metadata::quota::{QuotaEntity, QuotaName, QuotaRate};
use strandline_quorum::Quorum;
use strandline_tests::{eventually, produce_idempotently};
use strandline_types::BrokerId;
use strandline_wire::StrBytes;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::{EARLIEST, EARLIEST_LOCAL, LATEST};

use super::tree;
use crate::value_of;

/// An archive gets older, and its consumer group and its producer must stay.
pub const NEVER_EXPIRE: [(&str, &str); 2] = [
    ("offsets.retention.minutes", "2147483647"),
    ("producer.id.expiration.ms", "2147483647"),
];
const CLUSTER_ID: &str = "bWlncmF0aW9uLTkxNjlmNg";

/// The record at an offset of any partition.
fn record(offset: i64) -> RecordToWrite {
    RecordToWrite {
        timestamp: 1_700_000_000_000 + offset * 1000,
        value: Some(value_of(offset as usize, 100)),
        ..RecordToWrite::default()
    }
}

fn records(offsets: Range<i64>) -> Vec<RecordToWrite> {
    offsets.map(record).collect()
}

/// A cluster that runs on the data of an archive, seen through one member of its quorum.
pub struct Migrated<'a> {
    clients: Arc<Cluster>,
    quorum: &'a Quorum,
}

impl<'a> Migrated<'a> {
    pub fn new(bootstrap: &str, quorum: &'a Quorum) -> Self {
        let clients = Cluster::new(bootstrap, ClientOptions::default());
        Self { clients, quorum }
    }

    /// A client of a partition's leader, once that leader serves.
    async fn leader(&self, topic: &str, partition: i32) -> Client {
        eventually("the partition has a leader", || async {
            let image = self.quorum.image();
            let leader = image.topic(topic)?.partitions[&partition].leader?;
            let address = image.brokers[&leader].address("PLAINTEXT")?;
            let mut client = Client::connect(&address).await.ok()?;
            client.list_offset(topic, partition, LATEST).await.ok()?;
            Some(client)
        })
        .await
    }

    pub async fn has_the_old_metadata(&self, brokers: usize) {
        let image = self.quorum.image();
        assert_eq!(image.cluster_id.as_deref(), Some(CLUSTER_ID));
        assert_eq!(image.feature_level(STRANDLINE_VERSION), 1);
        assert_eq!(image.brokers.len(), brokers, "broker 4 was unregistered");
        let voters: Vec<bool> = image.voters.values().copied().collect();
        assert_eq!(voters, vec![true; usize::from(brokers > 1)]);
        let topics = image.topics().map(|t| (&*t.name, t.partitions.len()));
        let expected = [
            ("__consumer_offsets", 3),
            ("again", 1),
            ("local", 2),
            ("tiered", 1),
        ];
        assert_eq!(topics.collect::<Vec<_>>(), expected);
        let mut partitions = image.topics().flat_map(|t| t.partitions.values());
        assert!(partitions.all(|p| p.replicas.len() == brokers));

        let topic = |name: &str| ConfigResource::Topic(name.into());
        for (resource, key, value) in [
            (topic("tiered"), "local.retention.bytes", "1"),
            (topic("local"), "max.message.bytes", "8888"),
            (topic("again"), "retention.ms", "-1"),
            (ConfigResource::Broker(None), "message.max.bytes", "2000000"),
            (
                ConfigResource::Broker(Some(BrokerId(1))),
                "leader.replication.throttled.rate",
                "9000000",
            ),
            (
                ConfigResource::Group("g".into()),
                "consumer.session.timeout.ms",
                "50000",
            ),
            (
                ConfigResource::ClientMetrics("m".into()),
                "interval.ms",
                "60000",
            ),
        ] {
            assert_eq!(image.configs(&resource)[key], value, "{resource:?}");
        }
        let of_deleted_topic = image.topic_configs("again").get("remote.storage.enable");
        assert_eq!(of_deleted_topic, None);

        let client = QuotaEntity {
            user: Some(QuotaName::Named("c".into())),
            client_id: Some(QuotaName::Default),
            ip: None,
        };
        let address = QuotaEntity {
            ip: Some(QuotaName::Named("192.0.2.1".into())),
            ..QuotaEntity::default()
        };
        let rate = |key: &str, rate| (key.to_owned(), QuotaRate::new(rate));
        let of_client = [
            rate("producer_byte_rate", 1e6),
            rate("request_percentage", 12.5),
        ];
        let quotas = BTreeMap::from([
            (client, of_client.into()),
            (address, [rate("connection_creation_rate", 10.0)].into()),
        ]);
        assert_eq!(**image.quotas(), quotas);

        let offsets = committed(&self.clients, "g", None).await.unwrap();
        let offsets = offsets.iter().map(|((topic, partition), committed)| {
            (
                (&**topic, *partition),
                (committed.offset, &*committed.metadata),
            )
        });
        let expected = [(("local", 0), (5, "m")), (("tiered", 0), (333, "m"))];
        assert_eq!(offsets.collect::<BTreeMap<_, _>>(), expected.into());
    }

    /// The partition has exactly these offsets, and finds each record by offset and by time.
    async fn has_records(&self, topic: &str, partition: i32, offsets: Range<i64>) {
        eventually("the high watermark is at the end", || async {
            let mut client = self.leader(topic, partition).await;
            let end = client.list_offset(topic, partition, LATEST).await.ok()?;
            (end >= offsets.end).then_some(())
        })
        .await;
        let mut client = self.leader(topic, partition).await;
        let start = client.list_offset(topic, partition, EARLIEST).await;
        let end = client.list_offset(topic, partition, LATEST).await;
        assert_eq!(start.unwrap()..end.unwrap(), offsets, "{topic}-{partition}");
        let mut next = offsets.start;
        while next < offsets.end {
            let wait = Duration::from_millis(500);
            let fetched = client.fetch(topic, partition, next, 100_000, wait).await;
            for found in fetched.unwrap() {
                let expected = record(next);
                assert_eq!(
                    (found.offset, found.timestamp, found.value),
                    (next, expected.timestamp, expected.value)
                );
                next += 1;
            }
        }
        for offset in offsets.step_by(17) {
            let found = client.list_offset(topic, partition, record(offset).timestamp);
            assert_eq!(found.await.unwrap(), offset, "{topic}-{partition} by time");
        }
    }

    async fn has_the_local_records(&self) {
        self.has_records("local", 0, 0..100).await;
        self.has_records("local", 1, 45..100).await;
        self.has_records("again", 0, 0..20).await;
    }

    /// The records of `tiered` below offset 270 are only in the bucket.
    pub async fn has_the_old_records(&self) {
        self.has_the_local_records().await;
        self.has_records("tiered", 0, 45..400).await;
    }

    /// After [`Migrated::goes_on`].
    pub async fn has_old_and_new_records(&self) {
        self.has_the_local_records().await;
        self.has_records("tiered", 0, 45..500).await;
    }

    /// Finishes the work that 9169f6b left, takes new records, and rises to the newest level.
    pub async fn goes_on(&self, remote: &Path) {
        let request = m::InitProducerIdRequest::default().with_transactional_id(None);
        let response = self.clients.call_any("InitProducerId", &request).await;
        assert!(response.unwrap().producer_id.0 > 0, "id 0 is taken");
        // Producer 0 has written these records. Without its state, they would be appended again.
        let leader = self.leader("local", 0).await;
        let repeated = produce_idempotently(leader.address(), "local", 0, &records(0..10)).await;
        assert!(repeated.is_err());
        self.has_records("local", 0, 0..100).await;

        eventually("the quorum has committed its claim", || async {
            let claim = KnownRemoteStore::of(&self.quorum.image(), None)?;
            matches!(claim, KnownRemoteStore::Placed { .. }).then_some(())
        })
        .await;
        self.offloads(400..450).await;
        let tiered = self.quorum.image().topic("tiered").unwrap().id.to_string();
        eventually("the topic that 9169f6b deleted is purged", || async {
            self.quorum.image().purging().next().is_none().then_some(())
        })
        .await;
        let objects = tree(&remote.join("segments"));
        assert!(objects.keys().all(|key| key.starts_with(&tiered)));

        let level = FeatureUpdateKey::default()
            .with_feature(StrBytes::from_static_str(STRANDLINE_VERSION))
            .with_max_version_level(supported()[STRANDLINE_VERSION].max);
        let request = m::UpdateFeaturesRequest::default().with_feature_updates(vec![level]);
        eventually("all members have joined, and the level rises", || async {
            let response = self.clients.call_any("UpdateFeatures", &request).await;
            (response.ok()?.error_code == 0).then_some(())
        })
        .await;
        self.offloads(450..500).await;
        self.has_old_and_new_records().await;
    }

    /// Appends to `tiered`, and waits until all sealed segments are only in the bucket.
    async fn offloads(&self, offsets: Range<i64>) {
        // A segment holds 30 records. The archive's active one is old, and the clock rolls it at any batch.
        let remote_end = offsets.end - 30;
        let mut client = self.leader("tiered", 0).await;
        for first in offsets.step_by(10) {
            let batch = records(first..first + 10);
            let appended = client.produce("tiered", 0, Compression::None, &batch);
            assert_eq!(appended.await.unwrap(), first);
        }
        eventually("new segments are uploaded", || async {
            let mut client = self.leader("tiered", 0).await;
            let local = client.list_offset("tiered", 0, EARLIEST_LOCAL).await.ok()?;
            (local >= remote_end).then_some(())
        })
        .await;
    }
}
