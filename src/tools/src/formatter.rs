//! How the console consumers print a record.

use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use strandline_client::Consumed;

use crate::command::Failure;
use crate::deserializer::Deserializer;
use crate::properties::Properties;
use crate::registry::RegistryFailure;
use crate::schemas::{Part, SchemaDecoder};
use strandline_decode::internal::{InternalRecord, RecordKind};

const PROPERTIES: [&str; 15] = [
    "print.timestamp",
    "print.key",
    "print.offset",
    "print.delivery",
    "print.epoch",
    "print.partition",
    "print.headers",
    "print.value",
    "key.separator",
    "line.separator",
    "headers.separator",
    "null.literal",
    "key.deserializer",
    "value.deserializer",
    "headers.deserializer",
];

#[derive(clap::Args)]
pub(crate) struct FormatterOptions {
    /// The parts of a record to print: print.timestamp, print.key, print.offset, print.delivery, print.epoch,
    /// print.partition, print.headers, print.value, key.separator, line.separator, headers.separator, null.literal,
    /// key.deserializer, value.deserializer, headers.deserializer, schema.registry.url, basic.auth.user.info.
    #[arg(long, value_name = "NAME=VALUE")]
    formatter_property: Vec<String>,
    /// A properties file for the formatter.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// The older name of --formatter-property.
    #[arg(long, value_name = "NAME=VALUE")]
    pub property: Vec<String>,
    /// The formatter: one of Kafka's class names.
    #[arg(long)]
    formatter: Option<String>,
    /// One of Kafka's standard deserializers for keys, or `registry`.
    #[arg(long)]
    key_deserializer: Option<String>,
    /// One of Kafka's standard deserializers for values, or `registry` for Avro, Protobuf and JSON Schema.
    #[arg(long)]
    value_deserializer: Option<String>,
    /// Print shutdown_complete at the end, for system tests.
    #[arg(long)]
    enable_systest_events: bool,
}

impl FormatterOptions {
    pub fn formatter(&self) -> Result<Formatter, Failure> {
        let mut properties = Properties::verbatim(
            self.formatter_config.as_deref(),
            &[&self.property, &self.formatter_property],
        )?;
        for (key, class) in [
            ("key.deserializer", &self.key_deserializer),
            ("value.deserializer", &self.value_deserializer),
        ] {
            if let Some(class) = class.as_ref().filter(|_| properties.get(key).is_none()) {
                properties.set(key, class);
            }
        }
        let style = match self.formatter.as_deref() {
            None => Style::Default,
            Some(class) if class.ends_with("DefaultMessageFormatter") => Style::Default,
            Some(class) if class.ends_with("NoOpMessageFormatter") => Style::Nothing,
            Some(class) => Style::Internal(RecordKind::of_formatter(class).ok_or_else(|| {
                Failure::stderr(
                    "--formatter: the built-in ones are DefaultMessageFormatter, NoOpMessageFormatter, OffsetsMessageFormatter, GroupMetadataMessageFormatter and TransactionLogMessageFormatter",
                )
            })?),
        };
        Formatter::new(&properties, style)
    }

    pub fn report_end(&self, count: u64) {
        eprintln!("Processed a total of {count} messages");
        if self.enable_systest_events {
            println!("shutdown_complete");
        }
    }
}

/// Writes to standard output. The error has no reason if the reader has gone, as `head` does.
pub fn print(bytes: &[u8]) -> Result<(), Option<String>> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    written.map_err(|error| {
        (error.kind() != ErrorKind::BrokenPipe)
            .then(|| format!("Unable to write to standard out: {error}"))
    })
}

#[derive(Clone, Copy)]
enum Style {
    Default,
    Nothing,
    Internal(RecordKind),
}

pub(crate) struct Formatter {
    style: Style,
    keys: Deserializer,
    values: Deserializer,
    header_values: Deserializer,
    schemas: Option<SchemaDecoder>,
    timestamp: bool,
    key: bool,
    offset: bool,
    partition: bool,
    headers: bool,
    epoch: bool,
    delivery: bool,
    value: bool,
    key_separator: Vec<u8>,
    line_separator: Vec<u8>,
    headers_separator: Vec<u8>,
    null: Vec<u8>,
}

impl Formatter {
    fn new(properties: &Properties, style: Style) -> Result<Self, Failure> {
        let mut encodings = properties
            .iter()
            .filter(|(key, _)| key.ends_with("deserializer.encoding"));
        if let Some((key, _)) =
            encodings.find(|(_, name)| !name.replace('-', "").eq_ignore_ascii_case("utf8"))
        {
            return Err(Failure::stderr(format!("{key}: only UTF-8 is supported")));
        }
        properties.warn_of_others(&PROPERTIES);
        let deserializer = |key| {
            let found = properties.get(key).map(Deserializer::of_class).transpose();
            found
                .map(Option::unwrap_or_default)
                .map_err(Failure::stderr)
        };
        let bytes =
            |key: &str, default: &str| properties.get(key).unwrap_or(default).as_bytes().to_vec();
        let keys = deserializer("key.deserializer")?;
        let values = deserializer("value.deserializer")?;
        let schemas = [keys, values]
            .contains(&Deserializer::Registry)
            .then(|| SchemaDecoder::new(properties));
        if schemas.is_none() && properties.get("schema.registry.url").is_some() {
            crate::command::warn(
                "schema.registry.url has no effect without --value-deserializer registry",
            );
        }
        Ok(Self {
            style,
            keys,
            values,
            schemas: schemas.transpose()?,
            header_values: deserializer("headers.deserializer")?,
            timestamp: properties.is_true("print.timestamp"),
            key: properties.is_true("print.key"),
            offset: properties.is_true("print.offset"),
            partition: properties.is_true("print.partition"),
            headers: properties.is_true("print.headers"),
            epoch: properties.is_true("print.epoch"),
            delivery: properties.is_true("print.delivery"),
            value: properties.get("print.value").is_none() || properties.is_true("print.value"),
            key_separator: bytes("key.separator", "\t"),
            line_separator: bytes("line.separator", "\n"),
            headers_separator: bytes("headers.separator", ","),
            null: bytes("null.literal", "null"),
        })
    }

    /// Precedes [`Self::write`]. An error is no fault of the record, which must not be skipped.
    pub async fn look_up_schemas(&self, consumed: &Consumed) -> Result<(), RegistryFailure> {
        let Some(schemas) = &self.schemas else {
            return Ok(());
        };
        schemas.trim();
        for (part, is_printed, deserializer) in [
            (Part::Key, self.key, self.keys),
            (Part::Value, self.value, self.values),
        ] {
            if is_printed && deserializer == Deserializer::Registry {
                schemas.look_up(consumed, part).await?;
            }
        }
        Ok(())
    }

    /// Only a share consumer knows a delivery count. An error names the record, and leaves `out` as it was.
    pub fn write(
        &self,
        consumed: &Consumed,
        delivery_count: Option<i16>,
        leader_epoch: Option<i32>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let written = match self.style {
            Style::Default => self.write_fields(consumed, delivery_count, leader_epoch, out),
            Style::Nothing => Ok(()),
            Style::Internal(kind) => {
                InternalRecord::formatted(kind, &consumed.record).map(|line| {
                    out.extend(line.into_iter().flat_map(|line| (line + "\n").into_bytes()));
                })
            }
        };
        let Consumed {
            topic,
            partition,
            record,
            ..
        } = consumed;
        written.map_err(|reason| format!("{topic}-{partition}, offset {}: {reason}", record.offset))
    }

    fn write_fields(
        &self,
        consumed: &Consumed,
        delivery_count: Option<i16>,
        leader_epoch: Option<i32>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let record = &consumed.record;
        let mut fields: Vec<Vec<u8>> = Vec::new();
        if self.timestamp {
            let kind = if consumed.log_append_time {
                "LogAppendTime"
            } else {
                "CreateTime"
            };
            fields.push(match record.timestamp {
                -1 => b"NO_TIMESTAMP".to_vec(),
                at => format!("{kind}:{at}").into_bytes(),
            });
        }
        if self.partition {
            fields.push(format!("Partition:{}", consumed.partition).into_bytes());
        }
        if self.offset {
            fields.push(format!("Offset:{}", record.offset).into_bytes());
        }
        if self.delivery {
            let count = delivery_count.map_or("NOT_PRESENT".to_owned(), |count| count.to_string());
            fields.push(format!("Delivery:{count}").into_bytes());
        }
        if self.epoch {
            let epoch = leader_epoch.map_or("NOT_PRESENT".to_owned(), |epoch| epoch.to_string());
            fields.push(format!("Epoch:{epoch}").into_bytes());
        }
        if self.headers {
            fields.push(self.headers_field(consumed)?);
        }
        let show = |part, deserializer, bytes: Option<&[u8]>| match &self.schemas {
            Some(schemas) if deserializer == Deserializer::Registry && bytes.is_some() => schemas
                .show(consumed, part)
                .map_err(|failure| failure.to_string()),
            _ => self.show(deserializer, bytes),
        };
        if self.key {
            fields.push(show(Part::Key, self.keys, record.key.as_deref())?);
        }
        if self.value {
            fields.push(show(Part::Value, self.values, record.value.as_deref())?);
        }
        if !fields.is_empty() {
            out.extend(fields.join(&self.key_separator[..]));
            out.extend_from_slice(&self.line_separator);
        }
        Ok(())
    }

    fn headers_field(&self, consumed: &Consumed) -> Result<Vec<u8>, String> {
        let headers = &consumed.record.headers;
        if headers.is_empty() {
            return Ok(b"NO_HEADERS".to_vec());
        }
        let mut pairs = Vec::new();
        for header in headers {
            let value = self.show(self.header_values, header.value.as_deref())?;
            pairs.push([&header.key[..], b":", &value].concat());
        }
        Ok(pairs.join(&self.headers_separator[..]))
    }

    fn show(&self, deserializer: Deserializer, bytes: Option<&[u8]>) -> Result<Vec<u8>, String> {
        bytes.map_or_else(|| Ok(self.null.clone()), |bytes| deserializer.show(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use strandline_wire::batch::Record;

    #[test]
    fn fields_come_in_kafkas_order() {
        let mut properties = Properties::default();
        for key in [
            "timestamp",
            "key",
            "offset",
            "partition",
            "headers",
            "epoch",
            "delivery",
        ] {
            properties.set(&format!("print.{key}"), "true");
        }
        let consumed = Consumed {
            topic: "t".into(),
            partition: 2,
            log_append_time: false,
            record: Record {
                offset: 7,
                timestamp: 1000,
                key: None,
                value: Some(Bytes::from("v")),
                headers: Vec::new(),
            },
        };
        let mut out = Vec::new();
        Formatter::new(&properties, Style::Default)
            .unwrap()
            .write(&consumed, None, Some(3), &mut out)
            .unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "CreateTime:1000\tPartition:2\tOffset:7\tDelivery:NOT_PRESENT\tEpoch:3\tNO_HEADERS\tnull\tv\n"
        );
    }
}
