//! Decodes the values of a Parquet segment for the column `value_json`, as the console shows them.
//!
//! A value without a schema id, or with a schema that the registry lacks, stays null. While the
//! registry is down, the upload fails and is retried, as long as its [`RegistryOutage`] says.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_api::RequestHandler;
use strandline_decode::{Dates, Frame, Schema, SchemaId};
use strandline_remote::{RegistryOutage, ValueDecoders};
use strandline_table::{GatheredBlock, JsonRenderer};
use strandline_tiering::upload::ValueDecoder;
use strandline_types::sync::Mutex;
use strandline_wire::batch::RecordView;

use super::{MAX_CACHED_BYTES, SchemaCache, Schemas, URL, weight};

const MAX_WAIT: Duration = Duration::from_secs(3600);
/// A failure after this time without one begins a new outage. Retries come sooner.
const QUIET: Duration = Duration::from_secs(900);
/// Binary values without a schema can look like any number of ids. The limit holds for each segment.
const MAX_FAILED_LOOKUPS: usize = 100;

/// The first and the last failure of the registry, by topic. A registry may reject the subject of one topic alone.
#[derive(Default)]
struct Outage(Mutex<HashMap<String, (Instant, Instant)>>);

impl Outage {
    /// Notes a failure, and returns whether the topic's uploads still wait for the registry.
    fn is_young(&self, topic: &str, now: Instant) -> bool {
        let mut failures = self.0.lock();
        failures.retain(|_, (_, last)| now.duration_since(*last) < QUIET);
        let (first, last) = failures.entry(topic.to_owned()).or_insert((now, now));
        *last = now;
        now.duration_since(*first) < MAX_WAIT
    }
}

/// Call the result on a runtime.
pub(crate) fn value_decoders(handler: RequestHandler) -> ValueDecoders {
    let cache = SchemaCache::default();
    let outage = Arc::<Outage>::default();
    Box::new(move |topic, conduct| {
        Box::new(SegmentValues {
            registry: Schemas::of_broker(&handler, cache.clone()),
            outage: outage.clone(),
            conduct,
            topic: topic.to_owned(),
            schemas: HashMap::new(),
            schema_bytes: 0,
            failed_lookups: 0,
            undecoded: 0,
            first_reason: None,
        })
    })
}

struct SegmentValues {
    /// `None` if the broker has no registry.
    registry: Option<Schemas>,
    outage: Arc<Outage>,
    conduct: RegistryOutage,
    topic: String,
    /// `None` for a lookup that has failed.
    schemas: HashMap<SchemaId, Option<Arc<Schema>>>,
    schema_bytes: usize,
    failed_lookups: usize,
    /// The values that seem to have a schema id and stay null.
    undecoded: u64,
    first_reason: Option<String>,
}

fn frame_of<'a>(record: &'a RecordView<'_>) -> Option<Frame<'a>> {
    let ids = record
        .headers()
        .filter(|(key, _)| *key == b"__value_schema_id");
    Frame::of(record.value?, ids.last().and_then(|(_, id)| id))
}

impl SegmentValues {
    /// Blocks.
    fn look_up(&mut self, id: SchemaId) -> io::Result<()> {
        if self.schemas.contains_key(&id) || self.schema_bytes > MAX_CACHED_BYTES {
            return Ok(());
        }
        let subject = format!("{}-value", self.topic);
        let found = match &self.registry {
            Some(registry) => match registry.cached(id, &subject) {
                Some(schema) => Ok(schema),
                None if self.failed_lookups >= MAX_FAILED_LOOKUPS => return Ok(()),
                None => registry.look_up(id, &subject).map_err(|e| e.to_string()),
            },
            None => Err(format!(
                "the broker has no schema registry: set strandline.registry.listener or {URL}"
            )),
        };
        match &found {
            Ok(schema) => self.schema_bytes += weight(schema),
            Err(reason) => {
                let registry = self.registry.as_ref();
                let is_down = registry.is_none_or(|one| one.may_recover(id, &subject));
                let is_patient = self.conduct == RegistryOutage::Wait;
                if is_down && (self.outage.is_young(&self.topic, Instant::now()) || is_patient) {
                    return Err(io::Error::other(format!(
                        "value_json waits, because {reason}"
                    )));
                }
                // A registry that does not respond would cost its timeout for each id.
                let is_silent = registry.is_none_or(Schemas::is_unreachable);
                self.failed_lookups += if is_silent { MAX_FAILED_LOOKUPS } else { 1 };
                self.first_reason.get_or_insert_with(|| reason.clone());
            }
        }
        if found.is_ok() || self.failed_lookups <= MAX_FAILED_LOOKUPS {
            self.schemas.insert(id, found.ok());
        }
        Ok(())
    }
}

impl ValueDecoder for SegmentValues {
    fn prepare(&mut self, block: &GatheredBlock) -> io::Result<()> {
        if self.schema_bytes > MAX_CACHED_BYTES {
            self.schemas.retain(|_, schema| schema.is_none());
            self.schema_bytes = 0;
        }
        block.try_for_each_record(|record| {
            frame_of(record).map_or(Ok(()), |frame| self.look_up(frame.id))
        })
    }
}

impl JsonRenderer for SegmentValues {
    fn render(&mut self, record: &RecordView<'_>) -> Option<String> {
        let frame = frame_of(record)?;
        let schema = self.schemas.get(&frame.id).and_then(Option::as_ref);
        match schema.map(|schema| schema.decode_with(&frame, Dates::Text)) {
            Some(Ok(decoded)) => return Some(decoded.text),
            Some(Err(error)) => drop(self.first_reason.get_or_insert_with(|| error.to_string())),
            None => {}
        }
        self.undecoded += 1;
        None
    }
}

impl Drop for SegmentValues {
    fn drop(&mut self) {
        if self.undecoded > 0 {
            tracing::warn!(
                topic = self.topic,
                values = self.undecoded,
                reason = self.first_reason,
                "values with a schema id were not decoded, and their value_json is null"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_wait_for_one_hour_of_each_outage() {
        let outage = Outage::default();
        let began = Instant::now();
        let after = |minutes: u64| began + Duration::from_secs(minutes * 60);
        let at = |minutes| outage.is_young("t", after(minutes));
        assert!((0..60).step_by(5).all(at));
        assert!(!at(60) && !at(70));
        assert!(
            outage.is_young("other", after(70)),
            "each topic has its own hour"
        );
        assert!(at(90), "the registry has worked in between");
    }
}
