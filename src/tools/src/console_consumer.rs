//! `kafka-console-consumer`

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;
use strandline_client::{ClientError, Cluster, Consumer};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

use crate::client_properties::ClientKind;
use crate::client_settings::{self, ConsumerSettings};
use crate::command::{Failure, Outcome, POLL, interrupted, parse, told, warn};
use crate::formatter::{Formatter, FormatterOptions, print};
use crate::include_list::Subscription;
use crate::properties::Properties;
use crate::time::log_stamp;

#[derive(clap::Parser)]
pub(crate) struct Options {
    /// The brokers to ask first: HOST:PORT, several separated by commas. Default: STRANDLINE_BOOTSTRAP_SERVER, or else those of the connection.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// The topic to read.
    #[arg(long)]
    topic: Option<String>,
    /// Topics as a regular expression.
    #[arg(long, alias = "whitelist")]
    include: Option<String>,
    /// Read this partition only.
    #[arg(long)]
    partition: Option<i32>,
    /// A number, earliest or latest.
    #[arg(long)]
    offset: Option<String>,
    /// Begin with the oldest record where the group has no committed offset.
    #[arg(long)]
    from_beginning: bool,
    /// End after so many records.
    #[arg(long)]
    max_messages: Option<u64>,
    /// Ends when nothing has come for so long.
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// The consumer group. Without it, a new one.
    #[arg(long)]
    group: Option<String>,
    /// Go on behind a record that cannot be shown.
    #[arg(long)]
    skip_message_on_error: bool,
    /// read_uncommitted (the default) or read_committed.
    #[arg(long)]
    isolation_level: Option<String>,
    #[command(flatten)]
    printing: FormatterOptions,
    /// A setting of the consumer.
    #[arg(long, value_name = "NAME=VALUE")]
    command_property: Vec<String>,
    /// A setting of the consumer (the older name of --command-property).
    #[arg(long, value_name = "NAME=VALUE")]
    consumer_property: Vec<String>,
    /// A properties file with settings of the consumer.
    #[arg(long, value_name = "FILE", alias = "consumer.config")]
    command_config: Option<PathBuf>,
}

/// Where a consumer of one partition begins.
enum Start {
    At(i64),
    Timestamp(i64),
}

fn start_of(given: &Options) -> Result<Start, Failure> {
    Ok(
        match given.offset.as_deref().map(str::to_lowercase).as_deref() {
            None if given.from_beginning => Start::Timestamp(EARLIEST),
            None | Some("latest") => Start::Timestamp(LATEST),
            Some("earliest") => Start::Timestamp(EARLIEST),
            Some(number) => {
                let offset = number.parse().ok().filter(|o: &i64| *o >= 0);
                Start::At(offset.ok_or_else(|| {
                Failure::stderr(format!(
                    "The provided offset value '{number}' is incorrect. Valid values are 'earliest', 'latest', or a non-negative long."
                ))
            })?)
            }
        },
    )
}

fn check_usage(given: &Options) -> Result<(), Failure> {
    let usage = |message: &str| Err(Failure::stderr(message));
    if given.topic.is_some() == given.include.is_some() {
        return usage("Exactly one of --include/--topic is required.");
    }
    if given.partition.is_some() && given.topic.is_none() {
        return usage("The topic is required when partition is specified.");
    }
    if given.partition.is_some() && given.group.is_some() {
        return usage("Options group and partition cannot be specified together.");
    }
    if given.offset.is_some() && given.partition.is_none() {
        return usage("The partition is required when offset is specified.");
    }
    if given.from_beginning && given.offset.is_some() {
        return usage("Options from-beginning and offset cannot be specified together.");
    }
    Ok(())
}

fn settings(given: &Options) -> Result<Properties, Failure> {
    let pairs = [&given.consumer_property[..], &given.command_property];
    let mut properties = Properties::of_client(given.command_config.as_deref(), &pairs)?;
    if let Some(level) = &given.isolation_level {
        properties.impose("isolation.level", level);
    }
    if given.from_beginning {
        if properties.get("auto.offset.reset") == Some("latest") {
            return Err(Failure::stderr(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset=latest', please remove one option",
            ));
        }
        properties.impose("auto.offset.reset", "earliest");
    }
    if let Some(group) = &given.group {
        properties.impose("group.id", group);
    }
    if given.partition.is_some() && properties.get("group.id").is_some() {
        warn("group.id has no effect with --partition: no offset is committed");
    }
    if properties.get("group.id").is_none() {
        let number = rand::rng().random_range(0..100_000);
        properties.set("group.id", &format!("console-consumer-{number}"));
        // Nothing will read the offsets of a temporary group.
        if properties.get("enable.auto.commit").is_none() {
            properties.set("enable.auto.commit", "false");
        }
    }
    Ok(properties)
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let given: Options = parse(tool, arguments)?;
    check_usage(&given)?;
    let properties = settings(&given)?;
    if !given.printing.property.is_empty() {
        println!(
            "Option --property is deprecated and will be removed in a future version. Use --formatter-property instead."
        );
    }
    let formatter = given.printing.formatter()?;
    let bootstrap = given.bootstrap_server.as_deref();
    let cluster = client_settings::cluster(
        bootstrap,
        &properties,
        "console-consumer",
        ClientKind::Consumer,
    )?;
    let settings = ConsumerSettings::new(&cluster, &properties)?;
    let mut watch = None;
    let consumer = if let (Some(topic), Some(partition)) = (&given.topic, given.partition) {
        let (offset, timestamp) = match start_of(&given)? {
            Start::At(offset) => (Some(offset), EARLIEST),
            Start::Timestamp(timestamp) => (None, timestamp),
        };
        Consumer::assign(
            cluster,
            topic,
            partition,
            offset,
            timestamp,
            settings.options,
        )
    } else {
        let subscription = Subscription::new(
            given.topic.as_deref(),
            given.include.as_deref(),
            settings.excludes_internal,
        );
        watch = Some(TopicWatch {
            cluster: cluster.clone(),
            subscription: subscription.map_err(Failure::stderr)?,
            interval: settings.metadata_age,
            known: None,
        });
        settings.subscribe(cluster, &[])
    };
    let (count, result) = consume(consumer, watch, &given, &formatter).await;
    given.printing.report_end(count);
    result
}

/// Finds new topics and partitions of a subscription.
struct TopicWatch {
    cluster: Arc<Cluster>,
    subscription: Subscription,
    interval: Duration,
    known: Option<(Instant, BTreeMap<String, usize>)>,
}

impl TopicWatch {
    async fn update(&mut self, consumer: &mut Consumer) -> Result<(), ClientError> {
        // A topic that is being created has no partitions yet.
        let is_fresh = |(at, topics): &(Instant, BTreeMap<String, usize>)| {
            let is_waiting = topics.is_empty() || topics.values().any(|count| *count == 0);
            at.elapsed()
                < if is_waiting {
                    self.interval.min(Duration::from_secs(1))
                } else {
                    self.interval
                }
        };
        if self.known.as_ref().is_some_and(is_fresh) {
            return Ok(());
        }
        let topics = self.subscription.topics(&self.cluster).await?;
        if self
            .known
            .as_ref()
            .is_none_or(|(_, known)| *known != topics)
        {
            consumer.resubscribe(&topics.keys().cloned().collect::<Vec<_>>());
        }
        self.known = Some((Instant::now(), topics));
        Ok(())
    }
}

async fn consume(
    mut consumer: Consumer,
    mut watch: Option<TopicWatch>,
    given: &Options,
    formatter: &Formatter,
) -> (u64, Outcome) {
    let mut count = 0;
    let mut result = Ok(());
    let mut heard = Instant::now();
    let mut out = Vec::new();
    let interrupted = interrupted();
    tokio::pin!(interrupted);
    while result.is_ok() && given.max_messages.is_none_or(|max| count < max) {
        let polling = async {
            if let Some(watch) = &mut watch {
                watch.update(&mut consumer).await?;
            }
            consumer.poll(POLL).await
        };
        let polled = tokio::select! {
            () = &mut interrupted => break,
            polled = polling => polled,
        };
        let records = match polled {
            Ok(records) => records,
            Err(error) => {
                eprintln!(
                    "[{}] ERROR Error processing message, terminating consumer process:  (org.apache.kafka.tools.consumer.ConsoleConsumer)\n{}",
                    log_stamp(),
                    told(&error)
                );
                result = Err(Failure::default());
                break;
            }
        };
        if records.is_empty() {
            let limit = given.timeout_ms.map(Duration::from_millis);
            if limit.is_some_and(|limit| heard.elapsed() > limit) {
                eprintln!(
                    "[{}] ERROR Error processing message, terminating consumer process:  (org.apache.kafka.tools.consumer.ConsoleConsumer)\norg.apache.kafka.common.errors.TimeoutException: null",
                    log_stamp()
                );
                break;
            }
            continue;
        }
        heard = Instant::now();
        out.clear();
        let before = count;
        for one in &records {
            let is_done = given.max_messages.is_some_and(|max| count >= max);
            if result.is_ok() && !is_done {
                result = formatter.look_up_schemas(one).await.map_err(Failure::from);
            }
            if result.is_err() || is_done {
                // A record that is not printed is not consumed.
                consumer.consumed_until(&one.topic, one.partition, one.record.offset);
                continue;
            }
            if let Err(reason) = formatter.write(one, None, consumer.leader_epoch(one), &mut out) {
                eprintln!("{reason}");
                if !given.skip_message_on_error {
                    consumer.consumed_until(&one.topic, one.partition, one.record.offset);
                    result = Err(Failure::default());
                    continue;
                }
            }
            count += 1;
        }
        if let Err(error) = print(&out) {
            for one in &records {
                consumer.consumed_until(&one.topic, one.partition, one.record.offset);
            }
            count = before;
            result = result.and(error.map_or(Ok(()), |reason| Err(Failure::stderr(reason))));
            break;
        }
    }
    if let Err(error) = consumer.close().await {
        eprintln!("{}", told(&error));
    }
    (count, result)
}
