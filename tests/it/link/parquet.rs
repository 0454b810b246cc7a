//! A Parquet segment returns a compressed batch with another CRC, which is no divergence.

use super::*;
use crate::parquet::{PARQUET, PROMPT};

/// A batch of two zstd frames, which the broker would compress as one.
async fn write_compressed(source: &TestBroker, first: usize) {
    let mut builder = strandline_wire::batch::BatchBuilder::new(Compression::None);
    for number in first..first + 100 {
        builder.push(&crate::remote::compaction::keyed(&format!(
            "k{number}={number:0100}"
        )));
    }
    let plain = builder.build();
    let (header, records) = plain.split_at(strandline_wire::batch::BATCH_HEADER_BYTES);
    let (front, rest) = records.split_at(1000);
    let frames = [front, rest].map(|part| Compression::Zstd.compress(part).unwrap());
    let mut batch = [header, &frames.concat()].concat();
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[22] |= Compression::Zstd.attribute_bits() as u8;
    let crc = crc_fast::crc32_iscsi(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    let mut request = strandline_tests::produce_of("t", 1);
    request.topic_data[0].partition_data[0].records = Some(batch.into());
    let mut connection = Connection::open(&source.address()).await.unwrap();
    let response: m::ProduceResponse = connection.call(ApiKey::Produce, 8, &request).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_continues_after_the_last_batch_of_either_side_has_become_parquet() {
    for is_source_converted in [true, false] {
        let mut source = TestBroker::start_tiered(&[]).await;
        filled(&source, "t", &[], 0).await;
        write_compressed(&source, 0).await;
        let mut target = TestBroker::start_tiered(&[(SERVERS, &source.address())]).await;
        post(&target, CREATE).await;
        wait_for_offset(&target, "t", LATEST, 100).await;
        let converted = if is_source_converted {
            &source
        } else {
            &target
        };
        set(
            converted,
            TOPIC_RESOURCE,
            "t",
            &[&PROMPT[..], &[PARQUET]].concat(),
        )
        .await;
        wait_for_offset(converted, "t", EARLIEST_LOCAL, 100).await;
        target.stop().await;
        write_compressed(&source, 100).await;
        target.resume().await;
        becomes_equal(&source.address(), &target.address(), "t").await;
        target.stop().await;
        source.stop().await;
    }
}
