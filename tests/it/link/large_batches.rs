//! A batch that is too large for a request between brokers.

use strandline_tests::TestCluster;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_does_not_lead_the_mirror_verifies_a_batch_above_64_mib() {
    let source = start_source(&[]).await;
    filled(&source, "t", &[("max.message.bytes", "80000000")], 10).await;
    let large = RecordToWrite {
        value: Some(vec![7; 65 << 20].into()),
        ..record("")
    };
    let mut client = source.client().await;
    let written = client.produce("t", 0, Compression::None, &[large]).await;
    written.unwrap();
    produce(&mut client, "t", 10, 20).await;
    let address = source.address();
    let properties = [(SERVERS, &*address), ("default.replication.factor", "1")];
    let target = TestCluster::start(2, &properties).await;
    let http = target.http_address(1);
    assert_eq!(request(&http, &format!("POST {CREATE}"), "").await.0, 200);
    shows(&http, "/mirrors/0/offsets", "21").await;
    let leader = target.partition("t", 0).await.unwrap().leader;
    let other = target.http_address(3 - leader);
    shows(&other, "/mirrors/0/offsets", "21").await;
    let (_, verified) = request(&other, "POST /links/verify?name=old", "").await;
    assert_eq!(verified[0]["faults"], json!([]), "{verified}");
    assert_eq!(verified[0]["equal_records"], 21);
}
