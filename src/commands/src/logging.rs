//! Logs to standard error by `tracing`: text, or JSON with `--log-json`; levels by `STRANDLINE_LOG`, and at run time by
//! `kafka-configs --entity-type broker-loggers`.

use std::io::IsTerminal;
use std::sync::Arc;

use strandline_broker::log_levels::{self, with_moved_modules};
use tracing::{Level, Metadata};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, filter_fn};
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, fmt, reload};

use crate::log_writer::{LogWriter, write_message};

// openraft logs every attempt to reach a member that is down as an error; the quorum logs the events that matter.
// The object store's client logs each attempt; its callers log the calls that fail in the end.
pub const DEFAULT_LEVELS: &str = "info,openraft=off,object_store=warn";
pub const ERROR_LEVELS: &str = "error,openraft=off";
pub const QUIET_LEVELS: &str = "warn,openraft=off";

/// Parts of this program that a level can be given to.
const PARTS: &[&str] = &[
    "strandline",
    "openraft",
    "object_store",
    "aws",
    "hyper",
    "rustls",
    "tokio",
];

/// Without a `writer`, each thread writes its own lines.
pub fn start(json: bool, default: &str, writer: Option<Arc<LogWriter>>) {
    let wanted = std::env::var("STRANDLINE_LOG").unwrap_or_default();
    let levels = match mistake(&wanted) {
        None => with_defaults(&wanted, default),
        Some(mistake) => {
            write_message(writer.as_deref(), &format!("{mistake}; {default} is used"));
            default.to_owned()
        }
    };
    let (filter, handle) = reload::Layer::new(EnvFilter::new(with_moved_modules(&levels)));
    let registry = tracing_subscriber::registry()
        .with(filter)
        .with(filter_fn(may_be_logged));
    let colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let writer = writer.map_or_else(|| BoxMakeWriter::new(std::io::stderr), BoxMakeWriter::new);
    let lines = fmt::layer().with_writer(writer).with_ansi(colours);
    if json {
        registry.with(lines.json()).init();
    } else {
        registry
            .with(lines.with_target(false).fmt_fields(OneLine))
            .init();
    }
    log_levels::start(&levels, move |changed| {
        let filter = EnvFilter::try_new(with_moved_modules(changed)).map_err(|e| e.to_string())?;
        handle.reload(filter).map_err(|e| e.to_string())
    });
}

/// Caps AWS's SDK at debug, whatever levels are set. The trace events of `aws_sigv4` and `aws_smithy_runtime` print
/// requests with their session tokens, and those of `aws_config` the arguments of a credential process.
fn may_be_logged(metadata: &Metadata<'_>) -> bool {
    *metadata.level() != Level::TRACE || !metadata.target().starts_with("aws_")
}

/// Levels for modules only apply on top of the defaults, so that they do not silence the rest.
fn with_defaults(wanted: &str, default: &str) -> String {
    let mut parts = wanted.split(',').map(str::trim).filter(|p| !p.is_empty());
    if parts
        .clone()
        .any(|part| part.parse::<LevelFilter>().is_ok())
    {
        return wanted.to_owned();
    }
    let all: Vec<&str> = std::iter::once(default).chain(&mut parts).collect();
    all.join(",")
}

/// Escapes control characters in messages and fields, so that a client's text cannot forge a log line.
struct OneLine;

impl<'w> FormatFields<'w> for OneLine {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'w>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        text.chars().try_for_each(|c| {
            if c.is_control() || matches!(c, '\u{2028}' | '\u{2029}') {
                write!(writer, "{}", c.escape_default())
            } else {
                writer.write_char(c)
            }
        })
    }
}

/// The mistake in levels that were asked for. A word that is no level would mean a module of that name, and log
/// nothing.
fn mistake(levels: &str) -> Option<String> {
    let wrong = |part: &str, reason: &str| Some(format!("STRANDLINE_LOG: {part}: {reason}"));
    for part in levels.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let (module, level) = match part.split_once('=') {
            Some((module, level)) => (Some(module), Some(level)),
            None if part.parse::<LevelFilter>().is_ok() => (None, Some(part)),
            None => (Some(part), None),
        };
        let known = |module: &str| PARTS.iter().any(|known| module.starts_with(known));
        if level.is_some_and(|level| level.parse::<LevelFilter>().is_err()) {
            return wrong(part, "a level is trace, debug, info, warn, error or off");
        }
        if module.is_some_and(|module| !module.starts_with('[') && !known(module)) {
            return wrong(
                part,
                "neither a level (trace, debug, info, warn, error, off) nor a module of this program (strandline_broker, \
                 openraft)",
            );
        }
    }
    let parsed = EnvFilter::try_new(levels);
    parsed.err().map(|e| format!("STRANDLINE_LOG: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_level_enables_the_trace_events_of_aws() {
        let subscriber = tracing_subscriber::registry()
            .with(EnvFilter::new("trace,aws_sigv4::http_request=trace"))
            .with(filter_fn(may_be_logged));
        tracing::subscriber::with_default(subscriber, || {
            assert!(!tracing::enabled!(target: "aws_sigv4::http_request", Level::TRACE));
            assert!(!tracing::enabled!(target: "aws_smithy_runtime::client", Level::TRACE));
            assert!(tracing::enabled!(target: "aws_sigv4::http_request", Level::DEBUG));
            assert!(tracing::enabled!(target: "strandline_broker", Level::TRACE));
        });
    }

    #[test]
    fn a_level_for_one_module_keeps_the_default_of_the_others() {
        for (wanted, expected) in [
            ("", "info,a=off"),
            ("b=debug, c", "info,a=off,b=debug,c"),
            ("warn,b=debug", "warn,b=debug"),
        ] {
            assert_eq!(with_defaults(wanted, "info,a=off"), expected);
        }
    }

    #[test]
    fn a_level_or_module_with_a_typo_is_named() {
        for well in [
            "",
            "info",
            "WARN",
            "debug,openraft=off",
            "strandline_broker::cluster=debug",
            "strandline_broker",
            DEFAULT_LEVELS,
        ] {
            assert_eq!(mistake(well), None, "{well}");
        }
        for (typo, part) in [
            ("inof", "inof"),
            ("info,strandline_broker=debgu", "strandline_broker=debgu"),
            ("info,strandlin_broker=debug", "strandlin_broker=debug"),
        ] {
            let told = mistake(typo).unwrap();
            assert!(
                told.starts_with(&format!("STRANDLINE_LOG: {part}: ")),
                "{told}"
            );
        }
    }
}
