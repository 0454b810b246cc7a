//! The REST catalog, and the column `value_json`.

use serde_json::json;

use super::*;
use crate::registry::{LISTENER, Registry, numbered};

pub(crate) fn framed(id: i64, body: &[u8]) -> RecordToWrite {
    RecordToWrite {
        timestamp: timestamp(3600),
        value: Some([&[0][..], &(id as u32).to_be_bytes(), body].concat().into()),
        ..RecordToWrite::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalog_lists_the_topics_with_the_format_and_takes_no_change() {
    let mut broker = start(&[]).await;
    filled(&broker, "a.b", &TABLE, 0).await;
    filled(&broker, "plain", &TIERED, 0).await;
    let http = broker.http_address();
    let call = async |line: &str| request(&http, &line.replace(' ', " /iceberg/v1/"), "").await;
    assert_eq!(
        call("GET namespaces").await.1,
        json!({"namespaces": [["kafka"]]})
    );
    let listed = json!({"identifiers": [{"namespace": ["kafka"], "name": "a.b"}]});
    assert_eq!(call("GET namespaces/kafka/tables").await.1, listed);
    for (line, status, kind) in [
        (
            "GET namespaces/other/tables",
            404,
            "NoSuchNamespaceException",
        ),
        (
            "GET namespaces/kafka/tables/plain",
            404,
            "NoSuchTableException",
        ),
        (
            "GET namespaces/kafka/tables/%00%2F..",
            404,
            "NoSuchTableException",
        ),
        (
            "POST namespaces/kafka/tables",
            405,
            "UnsupportedOperationException",
        ),
        (
            "DELETE namespaces/kafka/tables/a.b",
            405,
            "UnsupportedOperationException",
        ),
    ] {
        let (found, body) = call(line).await;
        assert_eq!(
            (found, &body["error"]["type"]),
            (status, &json!(kind)),
            "{line}"
        );
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_with_a_schema_have_json_also_in_earlier_files() {
    let mut broker = start(&[LISTENER]).await;
    let id = Registry::of(&broker)
        .register("t-value", &numbered(1))
        .await;
    filled(&broker, "t", &[&PROMPT[..], &[PARQUET]].concat(), 0).await;
    let written = [
        framed(id, &[14]),
        framed(id + 1, &[14]),
        framed(id, &[]),
        varied(3),
    ];
    let mut client = broker.client().await;
    client
        .produce("t", 0, Compression::Lz4, &written)
        .await
        .unwrap();
    let http = broker.http_address();
    let json = async || Vec::from_iter(rows(&http, "t", 4).await.into_iter().map(|row| row.json));
    assert_eq!(json().await, [None, None, None, None]);
    set(&broker, TOPIC_RESOURCE, "t", &[JSON]).await;
    let found = eventually("the file is written again", || async {
        Some(json().await).filter(|json| json[0].is_some())
    })
    .await;
    let first: Value = found[0].as_ref().unwrap().parse().unwrap();
    assert_eq!(
        (first, &found[1..]),
        (json!({"f1": 7}), &[None, None, None][..])
    );
    expect_table(&http, "t", &records(&broker, "t").await).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_and_conversions_wait_for_a_registry_that_responds_with_an_error() {
    use axum::http::StatusCode;
    for (status, is_conversion) in [
        (StatusCode::FORBIDDEN, false),
        (StatusCode::INTERNAL_SERVER_ERROR, false),
        (StatusCode::INTERNAL_SERVER_ERROR, true),
    ] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let registry = axum::serve(listener, axum::Router::new().fallback(async move || status));
        let waiting = async {
            let mut broker = start(&[("strandline.console.schema.registry.url", &url)]).await;
            let format = if is_conversion {
                &[][..]
            } else {
                &[PARQUET, JSON]
            };
            filled(&broker, "t", &[&PROMPT, format].concat(), 0).await;
            let mut client = broker.client().await;
            let records = [framed(1, &[14])];
            client
                .produce("t", 0, Compression::None, &records)
                .await
                .unwrap();
            if is_conversion {
                wait_for_offset(&broker, "t", EARLIEST_LOCAL, 1).await;
                set(&broker, TOPIC_RESOURCE, "t", &[PARQUET, JSON]).await;
            }
            eventually("the status has the reason", || async {
                let status = broker.http_get("/tier/status").await;
                status.find("value_json waits")
            })
            .await;
            assert_eq!(formats(&broker), (0, usize::from(is_conversion)));
            broker.stop().await;
        };
        tokio::select! {
            ended = registry => panic!("{ended:?}"),
            () = waiting => {}
        }
    }
}
