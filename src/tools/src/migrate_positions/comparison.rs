//! Decides whether Kafka's end offset of a partition is where Strandline's log continues it.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use strandline_client::{ClientError, Cluster, Isolation, Key, PartitionReader};
use strandline_wire::ErrorCode;
use strandline_wire::batch::Record;

/// A link copies aborted records too.
const ISOLATION: Isolation = Isolation::ReadUncommitted;

/// One partition, with its offsets in each cluster.
pub(super) struct Comparison<'a> {
    pub key: &'a Key,
    pub strandline: (&'a Arc<Cluster>, Range<i64>),
    pub kafka: (&'a Arc<Cluster>, Range<i64>),
    /// The offset at which MirrorMaker would continue today.
    pub position: Option<i64>,
    pub is_compacted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Kafka has never had a record of the partition.
    New,
    Verified,
    /// Strandline's log starts at Kafka's end, so the position skips no record.
    Adjacent,
    /// Retention or compaction has removed the last record on one side. The position is too high
    /// if a producer has written to Kafka since the promotion.
    NotCompared,
    /// Strandline has deleted so many offsets that Kafka lacks.
    Gap(i64),
    /// Strandline's log ends at this offset, before Kafka's.
    KafkaIsAhead(i64),
    DiffersAt(i64),
    HasPosition(i64),
}

impl Verdict {
    pub fn is_problem(self) -> bool {
        !matches!(self, Self::New | Self::Verified | Self::Adjacent)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LATE: &str =
            "a producer has written to Kafka since the promotion, or no link copied the topic";
        match self {
            Self::New => f.write_str("new"),
            Self::Verified => f.write_str("verified"),
            Self::Adjacent => f.write_str("adjacent: Strandline starts where Kafka ends"),
            Self::NotCompared => f.write_str(
                "not compared: the last record is deleted on one side; pass --accept-uncompared if no producer has written to Kafka since the promotion",
            ),
            Self::Gap(count) => write!(
                f,
                "Strandline has deleted {count} offset(s) that Kafka lacks; --accept-gaps skips them"
            ),
            Self::KafkaIsAhead(end) => write!(f, "Strandline ends at offset {end}: {LATE}"),
            Self::DiffersAt(offset) => write!(f, "the records at offset {offset} differ: {LATE}"),
            Self::HasPosition(offset) => write!(
                f,
                "MirrorMaker already has a position, and continues at offset {offset}"
            ),
        }
    }
}

impl Comparison<'_> {
    pub async fn verdict(self) -> Result<Verdict, ClientError> {
        let strandline = &self.strandline.1;
        let kafka = &self.kafka.1;
        if let Some(position) = self.position.filter(|position| *position != kafka.end) {
            return Ok(Verdict::HasPosition(position));
        }
        if kafka.end < strandline.start {
            return Ok(Verdict::Gap(strandline.start - kafka.end));
        }
        if kafka.end == 0 {
            return Ok(Verdict::New);
        }
        if kafka.end > strandline.end {
            return Ok(Verdict::KafkaIsAhead(strandline.end));
        }
        if kafka.end == strandline.start {
            return Ok(Verdict::Adjacent);
        }
        match self
            .compare_last(kafka.start.max(strandline.start)..kafka.end)
            .await
        {
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                Err(ClientError::Broker {
                    what: format!("{}-{}", self.key.0, self.key.1),
                    code: ErrorCode::OffsetOutOfRange,
                    message: Some(format!(
                        "retention deleted records of {} during the comparison; try again",
                        self.key.0
                    )),
                })
            }
            outcome => outcome,
        }
    }

    async fn compare_last(&self, shared: Range<i64>) -> Result<Verdict, ClientError> {
        let last = |cluster, range| PartitionReader::last(cluster, self.key, range, ISOLATION);
        let mut in_kafka = last(self.kafka.0, shared.clone()).await?;
        let mut in_strandline = last(self.strandline.0, shared).await?;
        let offset = |record: &Option<Record>| record.as_ref().map(|record| record.offset);
        if self.is_compacted && offset(&in_kafka) != offset(&in_strandline) {
            // Each side compacts on its own, so only the earlier of the two can be on both.
            let Some(earlier) = offset(&in_kafka).min(offset(&in_strandline)) else {
                return Ok(Verdict::NotCompared);
            };
            in_kafka = last(self.kafka.0, earlier..earlier + 1).await?;
            in_strandline = last(self.strandline.0, earlier..earlier + 1).await?;
            if in_kafka.is_none() || in_strandline.is_none() || in_kafka == in_strandline {
                return Ok(Verdict::NotCompared);
            }
        }
        Ok(match offset(&in_kafka).max(offset(&in_strandline)) {
            None => Verdict::NotCompared,
            Some(_) if in_kafka == in_strandline => Verdict::Verified,
            Some(offset) => Verdict::DiffersAt(offset),
        })
    }
}
