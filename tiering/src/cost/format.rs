//! The effect of `strandline.remote.format` on a topic's size in the bucket.

use serde::{Deserialize, Serialize};

use super::estimate::GB;
use super::prices::ClassPrices;
use super::usage::TopicUsage;

/// The same records as plain segments and as Parquet files.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatUsage {
    /// The bytes are those of the table. Otherwise they are those of samples.
    has_table: bool,
    segment_bytes: u64,
    parquet_bytes: u64,
}

impl FormatUsage {
    pub fn of_table(segment_bytes: u64, parquet_bytes: u64) -> Self {
        Self {
            has_table: true,
            segment_bytes,
            parquet_bytes,
        }
    }

    pub fn of_samples(segment_bytes: u64, parquet_bytes: u64) -> Self {
        Self {
            has_table: false,
            segment_bytes,
            parquet_bytes,
        }
    }

    /// The stored bytes for each byte of a plain segment, if they are known.
    fn share(self) -> Option<f64> {
        (self.segment_bytes > 0 && self.parquet_bytes > 0)
            .then(|| self.parquet_bytes as f64 / self.segment_bytes as f64)
    }
}

/// The stored bytes for each byte of a plain segment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct FormatEffect {
    /// In the format that is priced, and in the topic's own.
    pub share: f64,
    own_share: f64,
    /// The bytes that the topic's Parquet files save already.
    pub saved_bytes: f64,
}

impl FormatEffect {
    /// `wants_parquet` is `None` for the topic's own format.
    pub fn of(usage: Option<&FormatUsage>, wants_parquet: Option<bool>) -> Self {
        let usage = usage.copied().unwrap_or_default();
        let share = |is_parquet: bool| usage.share().filter(|_| is_parquet).unwrap_or(1.0);
        Self {
            share: share(wants_parquet.unwrap_or(usage.has_table)),
            own_share: share(usage.has_table),
            saved_bytes: if usage.has_table {
                usage.segment_bytes as f64 - usage.parquet_bytes as f64
            } else {
                0.0
            },
        }
    }

    pub fn own(self) -> Self {
        Self {
            share: self.own_share,
            ..self
        }
    }

    /// The remote bytes in the priced format, of records that have `stored_bytes` now.
    pub fn remote_bytes(self, stored_bytes: f64) -> f64 {
        if self == self.own() {
            stored_bytes
        } else {
            (stored_bytes + self.saved_bytes) * self.share
        }
    }
}

/// Explains a change of the format, and its costs that occur once. `None` if nothing changes.
pub(super) fn conversion_note(
    usage: &TopicUsage,
    format: Option<&FormatUsage>,
    wants_parquet: bool,
    class: ClassPrices,
) -> Option<String> {
    let topic = &usage.topic;
    let format = format.copied().unwrap_or_default();
    if format.has_table == wants_parquet || !usage.settings.is_tiered {
        return None;
    }
    let Some(share) = format.share() else {
        return Some(format!(
            "the size of {topic} is left as it is, because it has no remote segments or was not sampled; --topic samples one topic"
        ));
    };
    let gigabytes = usage.stored.remote_bytes() as f64 / GB;
    let mut note = format!(
        "as Parquet, {topic} has {share:.2} of the size of its plain segments. The conversion reads {gigabytes:.2} GB, and restore points and clones keep those as a second copy until they expire"
    );
    let retrieval = gigabytes * class.retrieval_gb;
    let early_deletion = gigabytes * class.gb_month * class.minimum_days / 30.0;
    if retrieval + early_deletion > 0.0 {
        note.push_str(&format!(
            ". Its storage class charges ${retrieval:.2} for the reads, and up to ${early_deletion:.2} for the early deletion"
        ));
    }
    Some(note)
}
