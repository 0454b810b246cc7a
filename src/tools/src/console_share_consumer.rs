//! `kafka-console-share-consumer`. A record is acknowledged only after it has been printed.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use strandline_client::{ClientError, Cluster, ShareConsumer};
use strandline_wire::share::AcknowledgeType;

use crate::command::{Connect, Failure, Outcome, interrupted, options, parse, told};
use crate::console_consumer::Formatter;
use crate::properties::Properties;
use crate::time::log_stamp;

#[derive(clap::Parser)]
pub(crate) struct Options {
    /// The brokers to contact first: HOST:PORT, several separated by commas. Without it, the environment's STRANDLINE_BOOTSTRAP_SERVER.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// The topic to read.
    #[arg(long)]
    topic: String,
    /// The share group. Without it, console-share-consumer.
    #[arg(long)]
    group: Option<String>,
    /// Exit after so many records.
    #[arg(long)]
    max_messages: Option<u64>,
    /// Exit when no record has come for so long.
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// Reject each record instead of accepting it.
    #[arg(long, conflicts_with = "release")]
    reject: bool,
    /// Release each record instead of accepting it.
    #[arg(long)]
    release: bool,
    /// Accepted for Kafka's scripts; the formatter prints every record.
    #[arg(long)]
    reject_message_on_error: bool,
    /// Accepted for Kafka's system tests.
    #[arg(long)]
    enable_systest_events: bool,
    /// The parts of a record to print, as for kafka-console-consumer; print.delivery shows the delivery count.
    #[arg(long, value_name = "NAME=VALUE", alias = "property")]
    formatter_property: Vec<String>,
    /// A properties file for the formatter.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// Accepted for Kafka's scripts; the default formatter is used.
    #[arg(long)]
    formatter: Option<String>,
    /// Accepted for Kafka's scripts; keys are printed as they are.
    #[arg(long)]
    key_deserializer: Option<String>,
    /// Accepted for Kafka's scripts; values are printed as they are.
    #[arg(long)]
    value_deserializer: Option<String>,
    /// A setting of the consumer.
    #[arg(long, value_name = "NAME=VALUE", alias = "consumer-property")]
    command_property: Vec<String>,
    /// A properties file with settings of the consumer.
    #[arg(long, value_name = "FILE", alias = "consumer-config")]
    command_config: Option<PathBuf>,
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let given: Options = parse(tool, arguments)?;
    let bootstrap = Connect {
        bootstrap_server: given.bootstrap_server.clone(),
        command_config: None,
    }
    .address()?;
    let mut properties = given
        .command_config
        .as_deref()
        .map(Properties::load)
        .transpose()?
        .unwrap_or_default();
    properties.add(&given.command_property)?;
    let mut printing = given
        .formatter_config
        .as_deref()
        .map(Properties::load_verbatim)
        .transpose()?
        .unwrap_or_default();
    printing.add(&given.formatter_property)?;
    let group = given
        .group
        .as_deref()
        .or(properties.get("group.id"))
        .unwrap_or("console-share-consumer");
    let limits = (
        properties.number("max.poll.records", 500)?,
        properties.millis("fetch.max.wait.ms", Duration::from_millis(500))?,
    );
    strandline_types::validate_topic_name(&given.topic)
        .map_err(|error| Failure::stderr(error.to_string()))?;
    let cluster = Cluster::new(&bootstrap, options(&properties, "console-share-consumer")?);
    let member_id = BASE64_URL_SAFE_NO_PAD.encode(uuid::Uuid::new_v4());
    let mut consumer = ShareConsumer::new(
        cluster,
        group,
        member_id,
        std::slice::from_ref(&given.topic),
    );
    let (formatter, mut count) = (Formatter::new(&printing), 0);
    let result = tokio::select! {
        () = interrupted() => Ok(()),
        result = consume(&mut consumer, &given, limits, &formatter, &mut count) => result,
    };
    let result = result.and(consumer.close().await);
    if let Err(error) = &result {
        eprintln!(
            "[{}] ERROR Error processing message, terminating consumer process: {}",
            log_stamp(),
            told(error)
        );
    }
    eprintln!("Processed a total of {count} messages");
    result.map_err(|_| Failure::default())
}

async fn consume(
    consumer: &mut ShareConsumer,
    given: &Options,
    (max_records, max_wait): (u64, Duration),
    formatter: &Formatter,
    count: &mut u64,
) -> Result<(), ClientError> {
    let kind = match (given.reject, given.release) {
        (true, _) => AcknowledgeType::Reject,
        (_, true) => AcknowledgeType::Release,
        _ => AcknowledgeType::Accept,
    };
    let mut heard = Instant::now();
    while let left @ 1.. = given.max_messages.map_or(u64::MAX, |max| max - *count) {
        let mut records = consumer
            .poll(
                left.min(max_records).try_into().unwrap_or(i32::MAX),
                max_wait,
            )
            .await?;
        records.truncate(left.try_into().unwrap_or(usize::MAX));
        if !records.is_empty() {
            heard = Instant::now();
        } else if given
            .timeout_ms
            .is_some_and(|limit| heard.elapsed() > Duration::from_millis(limit))
        {
            break;
        }
        let mut out = Vec::new();
        records.iter().for_each(|record| {
            formatter.write_delivery(&record.consumed, Some(record.delivery_count), &mut out);
        });
        if std::io::stdout()
            .write_all(&out)
            .and_then(|()| std::io::stdout().flush())
            .is_err()
        {
            break;
        }
        *count += records.len() as u64;
        records
            .iter()
            .for_each(|record| consumer.acknowledge(record, kind));
        if let Err(error) = consumer.commit().await {
            eprintln!(
                "[{}] WARN Records may be delivered again, because an acknowledgement failed: {}",
                log_stamp(),
                told(&error)
            );
        }
    }
    Ok(())
}
