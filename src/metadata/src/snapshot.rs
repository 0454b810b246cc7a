//! An image as bytes: where it stands in the quorum's log, and the records that lead to it. So a snapshot has no format that
//! could change apart from the records.

use minicbor::{Decode, Decoder, Encode};

use crate::ClusterRecord;
use crate::image::ClusterImage;
use crate::record::RecordBatchError;

/// The bytes around a CBOR array of indefinite length.
const BEGIN_ARRAY: u8 = 0x9f;
const END_ARRAY: u8 = 0xff;

#[derive(Default, Encode, Decode)]
struct Position {
    #[n(0)]
    applied_index: u64,
    #[n(1)]
    changed_index: u64,
}

pub fn encode_image(image: &ClusterImage) -> Vec<u8> {
    let position = Position {
        applied_index: image.applied_index,
        changed_index: image.changed_index,
    };
    snapshot_at(&position, |bytes| {
        append_records(bytes, image.all_records());
    })
}

/// The snapshot of an image without a position. `append` adds its records, as [`append_records`] encodes them.
pub fn snapshot_of(append: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    snapshot_at(&Position::default(), append)
}

fn snapshot_at(position: &Position, append: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    append_records(&mut bytes, [position]);
    bytes.push(BEGIN_ARRAY);
    append(&mut bytes);
    bytes.push(END_ARRAY);
    bytes
}

/// Encodes records one after the other.
pub fn append_records<T: Encode<()>>(bytes: &mut Vec<u8>, records: impl IntoIterator<Item = T>) {
    for record in records {
        minicbor::encode(record, &mut *bytes).expect("records encode to memory");
    }
}

pub fn decode_image(bytes: &[u8]) -> Result<ClusterImage, RecordBatchError> {
    let mut decoder = Decoder::new(bytes);
    let position: Position = decoder.decode()?;
    let mut image = ClusterImage::default();
    for record in decoder.array_iter::<ClusterRecord>()? {
        image.apply_record(record?);
    }
    image.applied_index = position.applied_index;
    image.changed_index = position.changed_index;
    Ok(image)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use strandline_types::{
        BrokerId, Contents, EpochStart, LeaderEpoch, RemoteLogSegmentId, RemoteLogSegmentMetadata,
        RemoteLogSegmentState, TopicId, TopicIdPartition,
    };
    use uuid::Uuid;

    use super::*;
    use crate::MetadataRecord;
    use crate::features::founding_levels;
    use crate::image::{BrokerImage, PartitionImage};
    use crate::quota::{QuotaEntity, QuotaName, QuotaRate};
    use crate::record::{ConfigResource, Listener};

    fn segment(partition: TopicIdPartition, base_offset: i64) -> MetadataRecord {
        MetadataRecord::RemoteSegment(RemoteLogSegmentMetadata {
            id: RemoteLogSegmentId(Uuid::from_u128(base_offset as u128 + 1)),
            partition,
            base_offset,
            end_offset: base_offset + 100,
            max_timestamp_ms: 1_700_000_000_000,
            broker_id: BrokerId(1),
            leader_epoch: LeaderEpoch(3),
            event_timestamp_ms: 1_700_000_000_001,
            segment_leader_epochs: vec![EpochStart {
                epoch: LeaderEpoch(3),
                start_offset: 0,
            }],
            state: RemoteLogSegmentState::CopySegmentFinished,
            contents: Contents::own((64 << 20, 7), (1000, 8)),
        })
    }

    /// An image with something in every part.
    fn image(topics: u128, partitions: i32) -> ClusterImage {
        let mut image = ClusterImage::default();
        let mut records: Vec<MetadataRecord> = founding_levels().collect();
        records.push(MetadataRecord::ClusterId("c".into()));
        records.push(MetadataRecord::Broker(BrokerImage {
            id: BrokerId(1),
            incarnation: Uuid::from_u128(5),
            epoch: strandline_types::BrokerEpoch(9),
            rack: Some("a".into()),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "h".into(),
                port: 9092,
                security_protocol: "PLAINTEXT".into(),
            }],
            log_dirs: vec![Uuid::from_u128(6), Uuid::from_u128(7)],
            fenced: false,
            in_controlled_shutdown: false,
        }));
        for number in 1..=topics {
            let id = TopicId(Uuid::from_u128(number));
            records.push(MetadataRecord::Topic {
                id,
                name: format!("t{number}"),
            });
            for partition in 0..partitions {
                let state = PartitionImage {
                    replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
                    isr: vec![BrokerId(1), BrokerId(2)],
                    leader: Some(BrokerId(1)),
                    leader_epoch: LeaderEpoch(4),
                    ..PartitionImage::default()
                };
                records.push(MetadataRecord::Partition {
                    topic_id: id,
                    partition,
                    state,
                });
            }
        }
        let topic_id = TopicId(Uuid::from_u128(1));
        let of_first = TopicIdPartition {
            topic_id,
            partition: 0,
        };
        let user = Some(QuotaName::Named("u".into()));
        records.extend([
            MetadataRecord::Config {
                resource: ConfigResource::Topic("t1".into()),
                key: "retention.ms".into(),
                value: Some("1".into()),
            },
            MetadataRecord::Quota {
                entity: QuotaEntity {
                    user,
                    ..QuotaEntity::default()
                },
                key: "producer_byte_rate".into(),
                rate: Some(QuotaRate::new(1.5)),
            },
            MetadataRecord::Voter {
                node_id: BrokerId(3),
                votes: false,
            },
            segment(of_first, 0),
            segment(of_first, 100),
            MetadataRecord::LostReplicas {
                partition: of_first,
                replicas: vec![BrokerId(3)],
            },
            MetadataRecord::NextProducerId(4000),
        ]);
        // A topic that was deleted and made again under its name.
        let deleted = TopicId(Uuid::from_u128(1 << 100));
        records.push(MetadataRecord::Topic {
            id: deleted,
            name: "again".into(),
        });
        let partition = TopicIdPartition {
            topic_id: deleted,
            partition: 0,
        };
        records.push(segment(partition, 0));
        records.push(MetadataRecord::RemoveTopic { id: deleted });
        records.push(MetadataRecord::Topic {
            id: TopicId(Uuid::from_u128(1 << 101)),
            name: "again".into(),
        });
        records.into_iter().for_each(|record| image.apply(record));
        (image.applied_index, image.changed_index) = (70, 60);
        image
    }

    #[test]
    fn an_image_is_read_back_whole() {
        let image = image(3, 2);
        assert_eq!(image.purging().count(), 1);
        let bytes = encode_image(&image);
        assert_eq!(decode_image(&bytes).unwrap(), image);
        for cut in 0..bytes.len() {
            assert!(decode_image(&bytes[..cut]).is_err(), "cut at {cut}");
        }
    }

    /// Fields and variants that a release does not have yet.
    #[test]
    fn more_fields_are_skipped_and_a_record_of_a_newer_release_is_named_as_such() {
        #[derive(Encode)]
        struct NewerPosition {
            #[n(0)]
            applied_index: u64,
            #[n(1)]
            changed_index: u64,
            #[n(2)]
            more: BTreeMap<String, Vec<u8>>,
        }
        #[derive(Encode)]
        enum NewerRecord {
            #[n(3)]
            Topic {
                #[cbor(n(0), with = "strandline_types::cbor::uuid")]
                id: Uuid,
                #[n(1)]
                name: &'static str,
                #[n(2)]
                owner: &'static str,
            },
            #[n(9999)]
            Unheard,
        }
        let position = NewerPosition {
            applied_index: 5,
            changed_index: 4,
            more: BTreeMap::from([("x".to_owned(), vec![1])]),
        };
        let topic = NewerRecord::Topic {
            id: Uuid::from_u128(1),
            name: "t",
            owner: "somebody",
        };
        let encode = |records: &[NewerRecord]| {
            let position = minicbor::to_vec(&position).unwrap();
            [position, minicbor::to_vec(records).unwrap()].concat()
        };
        let image = decode_image(&encode(&[topic])).unwrap();
        assert_eq!(image.applied_index, 5);
        assert!(image.topic("t").is_some());
        let newer = decode_image(&encode(&[NewerRecord::Unheard]));
        assert!(matches!(newer, Err(RecordBatchError::Newer(_))));
    }

    /// Prints bytes and times: `cargo test --release -p strandline-metadata -- --ignored --nocapture hundred_thousand`.
    #[test]
    #[ignore = "a measurement"]
    fn a_snapshot_of_a_hundred_thousand_partitions() {
        let image = image(1000, 100);
        let began = std::time::Instant::now();
        let bytes = encode_image(&image);
        println!("{} bytes, written in {:?}", bytes.len(), began.elapsed());
        let began = std::time::Instant::now();
        let read = decode_image(&bytes).unwrap();
        println!("read in {:?}", began.elapsed());
        assert_eq!(read, image);
    }
}
