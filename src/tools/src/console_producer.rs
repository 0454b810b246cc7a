//! `kafka-console-producer`

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use strandline_client::Delivery;
use strandline_wire::batch::{RecordHeader, RecordToWrite};
use tokio::sync::mpsc;

use crate::client_properties::ClientKind;
use crate::client_settings;
use crate::command::{Failure, Outcome, interrupted, parse, told};
use crate::properties::Properties;
use crate::schemas::{Part, READER_PROPERTIES, SchemaEncoder};
use crate::text_input::{Lines, Separator};
use crate::time::{log_stamp, now_ms};

#[derive(clap::Parser)]
pub(crate) struct Options {
    /// The brokers to ask first: HOST:PORT, several separated by commas. Default: STRANDLINE_BOOTSTRAP_SERVER, or else those of the connection.
    #[arg(long, value_name = "HOST:PORT", alias = "broker-list")]
    bootstrap_server: Option<String>,
    /// The topic to write to.
    #[arg(long)]
    topic: String,
    /// Waits for the answer to each record before the next.
    #[arg(long)]
    sync: bool,
    /// none, gzip, snappy, lz4 or zstd; without a value gzip.
    #[arg(long, num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// Largest size of a batch, in bytes.
    #[arg(long)]
    batch_size: Option<usize>,
    /// Attempts after the first one.
    #[arg(long)]
    message_send_max_retries: Option<u32>,
    /// Pause before another attempt, in milliseconds.
    #[arg(long)]
    retry_backoff_ms: Option<u64>,
    /// How long a batch waits for more records (linger.ms), in milliseconds.
    #[arg(long)]
    timeout: Option<u64>,
    /// When a record counts as written: 0, 1 or all.
    #[arg(long)]
    request_required_acks: Option<String>,
    /// How long an answer may take, in milliseconds.
    #[arg(long)]
    request_timeout_ms: Option<u64>,
    /// No effect: metadata is read again after an error.
    #[arg(long)]
    metadata_expiry_ms: Option<u64>,
    /// How long a record may wait for room or for metadata, in milliseconds.
    #[arg(long)]
    max_block_ms: Option<u64>,
    /// Room for records that wait to be sent, in bytes.
    #[arg(long)]
    max_memory_bytes: Option<usize>,
    /// Largest size of a batch of one partition, in bytes.
    #[arg(long)]
    max_partition_memory_bytes: Option<usize>,
    /// No effect: the kernel sizes the socket buffer.
    #[arg(long)]
    socket_buffer_size: Option<usize>,
    /// How lines become records: only Kafka's LineMessageReader.
    #[arg(long)]
    line_reader: Option<String>,
    /// How lines are read: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator,
    /// headers.key.separator, null.marker, ignore.error. With value.schema.subject, value.schema.version, value.schema.id or
    /// value.schema.message, each value is JSON, and is encoded with a schema of the registry at schema.registry.url. The same
    /// holds for key.schema.….
    #[arg(long, value_name = "NAME=VALUE")]
    reader_property: Vec<String>,
    /// A properties file for the reader.
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// The older name of --reader-property.
    #[arg(long, value_name = "NAME=VALUE")]
    property: Vec<String>,
    /// A setting of the producer.
    #[arg(long, value_name = "NAME=VALUE")]
    command_property: Vec<String>,
    /// A setting of the producer (the older name of --command-property).
    #[arg(long, value_name = "NAME=VALUE")]
    producer_property: Vec<String>,
    /// A properties file with settings of the producer.
    #[arg(long, value_name = "FILE", alias = "producer.config")]
    command_config: Option<PathBuf>,
}

/// How a line becomes a record.
struct LineReader {
    topic: String,
    parses_key: bool,
    key_separator: String,
    parses_headers: bool,
    headers_delimiter: String,
    headers_separator: Separator,
    headers_key_separator: String,
    ignores_errors: bool,
    null_marker: Option<String>,
}

impl LineReader {
    fn new(properties: &Properties) -> Self {
        let own = [
            "parse.key",
            "key.separator",
            "parse.headers",
            "headers.delimiter",
            "headers.separator",
            "headers.key.separator",
            "null.marker",
            "ignore.error",
        ];
        properties.warn_of_others(&[own, READER_PROPERTIES].concat());
        let text = |key: &str, default: &str| properties.get(key).unwrap_or(default).to_owned();
        Self {
            topic: String::new(),
            parses_key: properties.is_true("parse.key"),
            key_separator: text("key.separator", "\t"),
            parses_headers: properties.is_true("parse.headers"),
            headers_delimiter: text("headers.delimiter", "\t"),
            headers_separator: Separator::new(&text("headers.separator", ",")),
            headers_key_separator: text("headers.key.separator", ":"),
            ignores_errors: properties.is_true("ignore.error"),
            null_marker: properties.get("null.marker").map(str::to_owned),
        }
    }

    fn bytes(&self, text: &str) -> Option<Bytes> {
        if self.null_marker.as_deref() == Some(text) {
            None
        } else {
            Some(Bytes::copy_from_slice(text.as_bytes()))
        }
    }

    fn parse(&self, line: &str, number: u64) -> Result<RecordToWrite, String> {
        let mut rest = line;
        let mut headers = Vec::new();
        if self.parses_headers {
            match rest.split_once(&self.headers_delimiter) {
                Some((found, after)) => {
                    headers = self.parse_headers(found, number)?;
                    rest = after;
                }
                None if self.ignores_errors => {}
                None => {
                    return Err(format!(
                        "No header delimiter found on line number {number}: '{line}'"
                    ));
                }
            }
        }
        let mut key = None;
        if self.parses_key {
            match rest.split_once(&self.key_separator) {
                Some((found, after)) => {
                    key = self.bytes(found);
                    rest = after;
                }
                None if self.ignores_errors => {}
                None => {
                    return Err(format!(
                        "No key separator found on line number {number}: '{line}'"
                    ));
                }
            }
        }
        Ok(RecordToWrite {
            timestamp: now_ms(),
            key,
            value: self.bytes(rest),
            headers,
        })
    }

    fn parse_headers(&self, text: &str, number: u64) -> Result<Vec<RecordHeader>, String> {
        let mut headers = Vec::new();
        for pair in self.headers_separator.split(text) {
            match pair.split_once(&self.headers_key_separator) {
                Some((key, value)) => headers.push(RecordHeader {
                    key: Bytes::copy_from_slice(key.as_bytes()),
                    value: self.bytes(value),
                }),
                None if self.ignores_errors => headers.push(RecordHeader {
                    key: Bytes::copy_from_slice(pair.as_bytes()),
                    value: None,
                }),
                None => {
                    return Err(format!(
                        "No header key separator found in pair '{pair}' on line number {number}"
                    ));
                }
            }
        }
        Ok(headers)
    }
}

fn settings(given: &Options) -> Result<Properties, Failure> {
    let pairs = [&given.producer_property[..], &given.command_property];
    let mut properties = Properties::of_client(given.command_config.as_deref(), &pairs)?;
    // Options that are not given say nothing where the file does.
    let mut put = |key: &str, value: Option<String>, default: Option<&str>| {
        if let Some(value) = value {
            properties.impose(key, &value);
        } else if let Some(default) = default.filter(|_| properties.get(key).is_none()) {
            properties.set(key, default);
        }
    };
    let number = |n: Option<u64>| n.map(|n| n.to_string());
    let size = |n: Option<usize>| n.map(|n| n.to_string());
    put("compression.type", given.compression_codec.clone(), None);
    put("acks", given.request_required_acks.clone(), None);
    put("linger.ms", number(given.timeout), Some("1000"));
    put("retry.backoff.ms", number(given.retry_backoff_ms), None);
    put(
        "request.timeout.ms",
        number(given.request_timeout_ms),
        Some("1500"),
    );
    put("max.block.ms", number(given.max_block_ms), None);
    put("buffer.memory", size(given.max_memory_bytes), None);
    put(
        "batch.size",
        size(given.max_partition_memory_bytes.or(given.batch_size)),
        None,
    );
    put(
        "retries",
        given.message_send_max_retries.map(|n| n.to_string()),
        None,
    );
    put(
        "metadata.max.age.ms",
        number(given.metadata_expiry_ms),
        None,
    );
    put("send.buffer.bytes", size(given.socket_buffer_size), None);
    Ok(properties)
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let given: Options = parse(tool, arguments)?;
    if given
        .line_reader
        .as_ref()
        .is_some_and(|class| !class.ends_with("LineMessageReader"))
    {
        return Err(Failure::stderr(
            "--line-reader: only LineMessageReader is built in",
        ));
    }
    let properties = settings(&given)?;
    if !given.property.is_empty() {
        println!(
            "Warning: --property is deprecated and will be removed in a future version. Use --reader-property instead."
        );
    }
    let reading = Properties::verbatim(
        given.reader_config.as_deref(),
        &[&given.property, &given.reader_property],
    )?;
    let mut reader = LineReader::new(&reading);
    reader.topic.clone_from(&given.topic);
    let keys = SchemaEncoder::of(&reading, &given.topic, Part::Key).await?;
    let values = SchemaEncoder::of(&reading, &given.topic, Part::Value).await?;
    if keys.is_none() && values.is_none() && reading.get("schema.registry.url").is_some() {
        crate::command::warn(
            "schema.registry.url has no effect without value.schema.subject, value.schema.version or value.schema.id",
        );
    }
    let encode = |mut record: RecordToWrite| {
        keys.iter()
            .try_for_each(|keys| keys.encode(&mut record.key))?;
        values
            .iter()
            .try_for_each(|values| values.encode(&mut record.value))?;
        Ok::<_, crate::registry::RegistryFailure>(record)
    };
    let bootstrap = given.bootstrap_server.as_deref();
    let cluster = client_settings::cluster(
        bootstrap,
        &properties,
        "console-producer",
        ClientKind::Producer,
    )?;
    let failed = Arc::new(AtomicBool::new(false));
    let noting = failed.clone();
    let producer = client_settings::producer(cluster, &properties, move |delivery| {
        report(&delivery, &noting);
    })?;
    let mut lines = stdin_lines();
    let prompts = std::io::stdin().is_terminal();
    let mut number = 0;
    let interrupted = interrupted();
    tokio::pin!(interrupted);
    loop {
        if prompts {
            print!(">");
            let _ = std::io::stdout().flush();
        }
        let next = tokio::select! {
            () = &mut interrupted => None,
            next = lines.recv() => next,
        };
        let Some(line) = next else { break };
        number += 1;
        let line = line.map_err(|e| format!("standard input, line {number}: {e}"));
        let record = line.and_then(|line| reader.parse(&line, number));
        let record = match record
            .and_then(|record| encode(record).map_err(|reason| format!("line {number}: {reason}")))
        {
            Ok(record) => record,
            Err(reason) => {
                producer.flush().await;
                return Err(Failure::stderr(format!(
                    "org.apache.kafka.common.KafkaException: {reason}"
                )));
            }
        };
        if let Err(error) = producer.send(&reader.topic, None, &record, number).await {
            failed.store(true, Ordering::Release);
            eprintln!(
                "[{}] ERROR Error when sending message to topic {} with error: (org.apache.kafka.clients.producer.internals.ErrorLoggingCallback)\n{}",
                log_stamp(),
                reader.topic,
                told(&error)
            );
        }
        if given.sync {
            producer.flush().await;
        }
    }
    producer.flush().await;
    if failed.load(Ordering::Acquire) {
        return Err(Failure::default());
    }
    Ok(())
}

/// Lines of standard input, read by a thread of its own: nothing else can wait for them and be interrupted.
fn stdin_lines() -> mpsc::Receiver<std::io::Result<String>> {
    const AHEAD: usize = 1024;
    let (sender, lines) = mpsc::channel(AHEAD);
    #[expect(clippy::disallowed_methods, reason = "ends with stdin")]
    std::thread::spawn(move || {
        for line in Lines::new(std::io::stdin().lock()) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

fn report(delivery: &Delivery, failed: &AtomicBool) {
    if let Err(error) = &delivery.result {
        failed.store(true, Ordering::Release);
        eprintln!(
            "[{}] ERROR Error when sending {} message(s) to topic {}, partition {} with error: (org.apache.kafka.clients.producer.internals.ErrorLoggingCallback)\n{}",
            log_stamp(),
            delivery.tokens.len(),
            delivery.topic,
            delivery.partition,
            told(error)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(pairs: &[(&str, &str)]) -> LineReader {
        let mut properties = Properties::default();
        for (key, value) in pairs {
            properties.set(key, value);
        }
        LineReader::new(&properties)
    }

    #[test]
    fn lines_have_headers_keys_and_null_markers() {
        let plain = reader(&[]).parse("a\tb", 1).unwrap();
        assert_eq!(
            (plain.key, plain.value.as_deref()),
            (None, Some(&b"a\tb"[..]))
        );
        let keyed = reader(&[("parse.key", "true"), ("key.separator", ":")]);
        let record = keyed.parse("user:order:1", 1).unwrap();
        assert_eq!(record.key.as_deref(), Some(&b"user"[..]));
        assert_eq!(record.value.as_deref(), Some(&b"order:1"[..]));
        assert_eq!(
            keyed.parse("nosep", 7).unwrap_err(),
            "No key separator found on line number 7: 'nosep'"
        );
        let full = reader(&[
            ("parse.headers", "true"),
            ("parse.key", "true"),
            ("null.marker", "NULL"),
        ]);
        let record = full.parse("h1:a,h2:NULL\tk\tNULL", 1).unwrap();
        assert_eq!(record.headers.len(), 2);
        assert_eq!(
            (record.headers[1].value.clone(), record.value),
            (None, None)
        );
    }
}
