//! `kafka-console-share-consumer`. A record is acknowledged only after it has been printed.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use strandline_client::ShareConsumer;
use strandline_wire::share::AcknowledgeType;

use crate::client_properties::ClientKind;
use crate::client_settings;
use crate::command::{Failure, Outcome, interrupted, parse, told};
use crate::formatter::{Formatter, FormatterOptions, print};
use crate::properties::Properties;
use crate::time::log_stamp;

#[derive(clap::Parser)]
pub(crate) struct Options {
    /// The brokers to contact first: HOST:PORT, several separated by commas. Default: STRANDLINE_BOOTSTRAP_SERVER, or else those of the connection.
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
    /// Reject a record that cannot be shown, instead of exiting.
    #[arg(long)]
    reject_message_on_error: bool,
    #[command(flatten)]
    printing: FormatterOptions,
    /// A setting of the consumer.
    #[arg(long, value_name = "NAME=VALUE", alias = "consumer-property")]
    command_property: Vec<String>,
    /// A properties file with settings of the consumer.
    #[arg(long, value_name = "FILE", alias = "consumer-config")]
    command_config: Option<PathBuf>,
}

pub struct ShareSettings {
    group: String,
    max_records: u64,
    max_wait: Duration,
}

impl ShareSettings {
    pub fn new(properties: &Properties) -> Result<Self, Failure> {
        let group = properties.get("group.id");
        Ok(Self {
            group: group.unwrap_or("console-share-consumer").to_owned(),
            max_records: properties.number("max.poll.records", 500)?,
            max_wait: properties.millis("fetch.max.wait.ms", Duration::from_millis(500))?,
        })
    }
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let given: Options = parse(tool, arguments)?;
    let mut properties =
        Properties::of_client(given.command_config.as_deref(), &[&given.command_property])?;
    if let Some(group) = &given.group {
        properties.impose("group.id", group);
    }
    let bootstrap = given.bootstrap_server.as_deref();
    let cluster = client_settings::cluster(
        bootstrap,
        &properties,
        "console-share-consumer",
        ClientKind::Share,
    )?;
    let formatter = given.printing.formatter()?;
    let settings = ShareSettings::new(&properties)?;
    strandline_types::validate_topic_name(&given.topic)
        .map_err(|error| Failure::stderr(error.to_string()))?;
    let member_id = BASE64_URL_SAFE_NO_PAD.encode(uuid::Uuid::new_v4());
    let topics = std::slice::from_ref(&given.topic);
    let mut consumer = ShareConsumer::new(cluster, &settings.group, member_id, topics);
    let mut count = 0;
    let result = tokio::select! {
        () = interrupted() => Ok(()),
        result = consume(&mut consumer, &given, &settings, &formatter, &mut count) => result,
    };
    let result = result.and(consumer.close().await.map_err(|error| told(&error)));
    if let Err(error) = &result {
        eprintln!(
            "[{}] ERROR Error processing message, terminating consumer process: {error}",
            log_stamp()
        );
    }
    given.printing.report_end(count);
    result.map_err(|_| Failure::default())
}

async fn consume(
    consumer: &mut ShareConsumer,
    given: &Options,
    settings: &ShareSettings,
    formatter: &Formatter,
    count: &mut u64,
) -> Result<(), String> {
    let kind = match (given.reject, given.release) {
        (true, _) => AcknowledgeType::Reject,
        (_, true) => AcknowledgeType::Release,
        _ => AcknowledgeType::Accept,
    };
    let mut heard = Instant::now();
    while let left @ 1.. = given.max_messages.map_or(u64::MAX, |max| max - *count) {
        let most = left
            .min(settings.max_records)
            .try_into()
            .unwrap_or(i32::MAX);
        let polled = consumer.poll(most, settings.max_wait).await;
        let mut records = polled.map_err(|error| told(&error))?;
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
        let mut kinds = Vec::new();
        let mut result = Ok(());
        for record in &records {
            let lookup = formatter.look_up_schemas(&record.consumed).await;
            result = lookup.map_err(|failure| failure.to_string());
            if result.is_err() {
                break;
            }
            let epoch = Some(record.leader_epoch).filter(|epoch| *epoch >= 0);
            match formatter.write(
                &record.consumed,
                Some(record.delivery_count),
                epoch,
                &mut out,
            ) {
                Ok(()) => kinds.push(kind),
                Err(reason) if given.reject_message_on_error => {
                    eprintln!("{reason}");
                    kinds.push(AcknowledgeType::Reject);
                }
                Err(reason) => {
                    result = Err(reason);
                    break;
                }
            }
        }
        if let Err(reason) = print(&out) {
            return reason.map_or(Ok(()), Err);
        }
        *count += kinds.len() as u64;
        for (record, kind) in records.iter().zip(kinds) {
            consumer.acknowledge(record, kind);
        }
        result?;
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
