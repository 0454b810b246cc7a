//! A mirror of a topic in a second cluster, under all faults of this one. The source is the model
//! of its mirror. The link is promoted before or after the restore, sometimes after a gap, and
//! sometimes with a group.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use rand::RngExt;
use rand::seq::SliceRandom;
use strandline_wire::batch::TransactionResult::{Abort, Commit};
use strandline_wire::batch::{BatchBuilder, RecordHeader, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

use super::Worker;
use crate::client::{Batch, FetchPlan, ID_HEADER, Protocol, Session, Unavailable};
use crate::history::now_ms;
use crate::layout::{MIRRORED, name_of};
use crate::model::FetchedRecord;
use crate::model::Isolation::{self, ReadCommitted, ReadUncommitted};
use crate::random::{pause, pick};
use crate::settings::TopicSettings;
use crate::violation::Rule;

/// Commits only at the source, in both directions.
const FOLLOWED: &str = "followed";
/// Is at `RESET_OFFSETS.0` at the source, and is reset to the other offset in this cluster.
const RESET: &str = "reset";
const RESET_OFFSETS: (i64, i64) = (1, 0);

impl<'a> Worker<'a> {
    pub fn create_link(&mut self) -> Result<()> {
        let mut source = self.source()?;
        let settings = TopicSettings {
            segment_bytes: 1 << 20,
            segment_ms: pick(&mut self.rng, &[100, 1_000]),
            codec: "producer",
            min_insync_replicas: 1,
            ..TopicSettings::default()
        };
        source.start_nodes(&[1])?;
        source.client.create_topic(MIRRORED, &[1], &settings)?;
        self.write_to_source()?;
        source
            .client
            .commit_offset(RESET, None, MIRRORED, RESET_OFFSETS.0)?;
        let nodes = self.run.cluster.nodes().len();
        let settings = serde_json::json!({
            "min.insync.replicas": nodes.min(2).to_string(),
            "local.retention.ms": pick(&mut self.rng, &["1", "700", "60000"]),
        });
        let settings = settings.to_string().replace('"', "%22");
        let path =
            format!("/links?name=old&topics=t.*&replication_factor={nodes}&settings={settings}");
        self.client.retry("the link", |client| {
            match client.call_route("POST", &path) {
                Err(error) if error.to_string().contains("link old exists") => Ok(()),
                result => result.map(drop),
            }
        })?;
        self.await_committed_offset(RESET, RESET_OFFSETS.0)?;
        self.client
            .commit_offset(RESET, None, MIRRORED, RESET_OFFSETS.1)
    }

    pub(super) fn write_to_source(&mut self) -> Result<()> {
        let mut source = self.source()?;
        let id = pick(&mut self.rng, &[None, Some("source")]);
        let mut session = source.client.init_producer(id, Protocol::V2, 900_000)?;
        source.write_mirrored(&session)?;
        if id.is_some() {
            pause(&mut self.rng, 100);
            source
                .client
                .end_transaction(&mut session, pick(&mut self.rng, &[Commit, Abort]))?;
        }
        Ok(())
    }

    pub(super) fn commit_at_source(&mut self) -> Result<()> {
        let mut source = self.source()?;
        let offset = self
            .rng
            .random_range(0..=source.mirrored_end(ReadUncommitted)?);
        source
            .client
            .commit_offset(FOLLOWED, None, MIRRORED, offset)
    }

    pub(super) fn kill_source(&mut self) -> Result<()> {
        self.event("kill the source");
        self.source()?.kill()
    }

    pub(super) fn read_mirror(&mut self) -> Result<()> {
        let isolation = pick(&mut self.rng, &[ReadCommitted, ReadUncommitted]);
        let end = self.mirrored_end(isolation)?;
        let start = self.rng.random_range(0..=end);
        self.compare_mirror(start, end, isolation)
    }

    pub(super) fn move_mirror(&mut self) -> Result<()> {
        let mut nodes = self.run.cluster.nodes();
        nodes.shuffle(&mut self.rng);
        self.client.reassign(MIRRORED, &nodes)?;
        // The preferred replica may be down.
        let _ = self.client.elect(MIRRORED);
        Ok(())
    }

    pub(super) fn pause_link(&mut self) -> Result<()> {
        self.change_link("pause")?;
        pause(&mut self.rng, 700);
        self.change_link("resume")
    }

    /// Every replica has the source's records, and the groups have their offsets.
    pub fn audit_mirror(&mut self) -> Result<()> {
        let mut source = self.source()?;
        // The last marker follows the response to its EndTxn.
        let end = source.client.retry("the source's last marker", |client| {
            let (end, _) = client.list_offset(MIRRORED, LATEST, ReadUncommitted)?;
            let (stable, _) = client.list_offset(MIRRORED, LATEST, ReadCommitted)?;
            ensure!(stable == end, Unavailable(format!("{stable} of {end}")));
            Ok(end)
        })?;
        let mut nodes = self.run.cluster.nodes();
        for _ in 0..nodes.len() {
            self.make_leader(MIRRORED, &nodes)?;
            self.compare_mirror(0, end, ReadCommitted)?;
            self.compare_mirror(0, end, ReadUncommitted)?;
            nodes.rotate_left(1);
        }
        let followed = source.client.committed_offset(FOLLOWED, MIRRORED)?;
        self.await_committed_offset(FOLLOWED, followed)?;
        let reset = self.client.committed_offset(RESET, MIRRORED)?;
        ensure!(
            reset == RESET_OFFSETS.1,
            Rule::CommittedOffset.broken("the link has undone a reset")
        );
        Ok(())
    }

    /// The first producer of this cluster continues at the source's end.
    pub fn promote_mirror(&mut self) -> Result<()> {
        if self.rng.random() {
            self.repair_gap()?;
        }
        self.commit_at_source()?;
        let accept = format!("accept=[%22stale:{RESET}%22]");
        if self.rng.random() {
            self.change_link(&format!("promote&{accept}"))?;
        } else {
            let path = format!(
                "/links/promotion?name=old&topic_pattern=.*&groups=[%22{FOLLOWED}%22]&{accept}"
            );
            self.client.retry("a promotion with a group", |client| {
                let plan = client.call_route("POST", &path)?;
                ensure!(
                    plan["objections"][0].is_null(),
                    Unavailable(plan.to_string())
                );
                Ok(())
            })?;
            self.run.count("(groups promoted)");
        }
        self.await_link("the promotion", "promoted")?;
        let mut source = self.source()?;
        let (end, followed) = (
            source.mirrored_end(ReadUncommitted)?,
            source.client.committed_offset(FOLLOWED, MIRRORED)?,
        );
        let own = self.client.committed_offset(FOLLOWED, MIRRORED)?;
        ensure!(
            own == followed,
            Rule::CommittedOffset.broken(format!("promoted with offset {own}, not {followed}"))
        );
        let session = self.client.init_producer(None, Protocol::V2, 0)?;
        let offset = self.write_mirrored(&session)?;
        ensure!(
            offset == end,
            Rule::MirrorDiffers.broken(format!(
                "the source ends at {end}, and the next record has {offset}"
            ))
        );
        self.run.count("(mirrors promoted)");
        Ok(())
    }

    /// The source deletes records that are not copied, and that the group `RESET` has not read here.
    fn repair_gap(&mut self) -> Result<()> {
        self.change_link("pause")?;
        self.await_link("the pause", "paused")?;
        let mut source = self.source()?;
        let session = source.client.init_producer(None, Protocol::V2, 0)?;
        source.write_mirrored(&session)?;
        let gap_end = source.mirrored_end(ReadUncommitted)?;
        self.run.cluster.gap_end.get_or_init(|| gap_end);
        source.client.delete_records(MIRRORED, gap_end)?;
        self.write_to_source()?;
        self.change_link("resume")?;
        self.await_link("the gap", "failed")?;
        self.client.retry("the repair", |client| {
            let repairs = client.call_route("POST", "/links/repair?name=old&execute=true")?;
            ensure!(
                repairs[0]["problem"].is_null(),
                Unavailable(repairs.to_string())
            );
            Ok(())
        })?;
        self.await_link("the repair", "active")?;
        // A restored cluster pauses retention, so the mirror may keep the records before the gap.
        self.client.retry("the end of the gap", |client| {
            let (end, _) = client.list_offset(MIRRORED, LATEST, ReadUncommitted)?;
            ensure!(
                end > gap_end,
                Unavailable(format!("the mirror ends at {end}"))
            );
            Ok(())
        })?;
        self.run.count("(gaps of mirrors repaired)");
        self.audit_mirror()
    }

    /// Ends with the link and its topic deleted.
    pub fn continue_restored_link(&mut self) -> Result<()> {
        let state = self.client.retry("the restored link", |client| {
            client.call_route("GET", "/links")
        })?;
        let state = &state[0]["mirrors"][0]["state"];
        let end = self.source()?.mirrored_end(ReadUncommitted)?;
        self.compare_mirror(0, end, ReadCommitted)?;
        if state == "paused" {
            self.write_to_source()?;
            self.change_link("resume")?;
            self.audit_mirror()?;
            self.promote_mirror()?;
            self.run.count("(mirrors resumed after a restore)");
        } else if state != "promoted" || self.mirrored_end(ReadCommitted)? <= end {
            bail!(Rule::MirrorDiffers.broken(format!(
                "the restored mirror is {state}, or lacks its own records"
            )));
        }
        self.client.delete_topic(MIRRORED)?;
        self.client.retry("the deletion of the link", |client| {
            match client.call_route("DELETE", "/links?name=old") {
                Err(error) if error.to_string().contains("does not exist") => Ok(()),
                result => result.map(drop),
            }
        })
    }

    fn source(&mut self) -> Result<Worker<'a>> {
        let source = self.run.source.as_deref().context("the seed has no link")?;
        Ok(Worker::new(source, "source".into(), self.rng.random()))
    }

    fn change_link(&mut self, action: &str) -> Result<()> {
        self.event(format!("{action} the link"));
        let path = format!("/links/state?name=old&action={action}");
        self.client
            .retry(action, |client| client.call_route("POST", &path).map(drop))
    }

    /// Every node must agree, because one may have old metadata.
    fn await_link(&mut self, what: &str, state: &str) -> Result<()> {
        let nodes = self.run.cluster.nodes().len();
        self.client.retry(what, |client| {
            (0..nodes).try_for_each(|_| {
                let links = client.call_route("GET", "/links")?;
                ensure!(
                    links[0]["mirrors"][0]["state"] == state,
                    Unavailable(links.to_string())
                );
                Ok(())
            })
        })
    }

    fn await_committed_offset(&mut self, group: &str, expected: i64) -> Result<()> {
        self.client
            .retry(&format!("offset {expected} of {group}"), |client| {
                let own = client.committed_offset(group, MIRRORED)?;
                ensure!(own == expected, Unavailable(format!("the offset is {own}")));
                Ok(())
            })
    }

    fn mirrored_end(&mut self, isolation: Isolation) -> Result<i64> {
        Ok(self.client.list_offset(MIRRORED, LATEST, isolation)?.0)
    }

    fn write_mirrored(&mut self, session: &Session) -> Result<i64> {
        let codecs = [
            Compression::None,
            Compression::Gzip,
            Compression::Snappy,
            Compression::Lz4,
            Compression::Zstd,
        ];
        let mut builder = BatchBuilder::new(pick(&mut self.rng, &codecs));
        builder.producer_id = session.producer_id;
        builder.producer_epoch = session.producer_epoch;
        builder.base_sequence = 0;
        builder.is_transactional = session.transactional_id.is_some();
        for _ in 0..self.rng.random_range(1..20) {
            builder.push(&RecordToWrite {
                timestamp: now_ms(),
                key: None,
                value: Some(self.rng.random::<u128>().to_string().into()),
                headers: vec![RecordHeader {
                    key: Bytes::from_static(ID_HEADER),
                    value: Some(Bytes::from_static(&[0; 8])),
                }],
            });
        }
        let batch = Batch {
            topic: MIRRORED,
            ids: Vec::new(),
            bytes: builder.build(),
        };
        self.client
            .retry("Produce to the mirrored topic", |client| {
                client.produce(&batch, Some(session))
            })
    }

    /// Waits for the offsets that the mirror lacks.
    fn compare_mirror(&mut self, start: i64, end: i64, isolation: Isolation) -> Result<()> {
        let mut source = self.source()?;
        let (first, _) = source.client.retry("the source's start", |client| {
            client.list_offset(MIRRORED, EARLIEST, isolation)
        })?;
        let start = start.max(first);
        let expected = source.read_mirrored(start, end, isolation)?;
        let found = self.read_mirrored(start, end, isolation)?;
        if let Some(at) =
            (0..expected.len().max(found.len())).find(|at| expected.get(*at) != found.get(*at))
        {
            bail!(Rule::MirrorDiffers.broken(format!(
                "{}, {isolation:?}: the source has {:?}, and the mirror {:?}",
                name_of(MIRRORED),
                expected.get(at),
                found.get(at)
            )));
        }
        Ok(())
    }

    fn read_mirrored(
        &mut self,
        mut offset: i64,
        end: i64,
        isolation: Isolation,
    ) -> Result<Vec<FetchedRecord>> {
        let mut records = Vec::new();
        while offset < end {
            let known_leader_epoch = self.run.partition_state(MIRRORED).leader_epoch;
            let plan = FetchPlan {
                topic: MIRRORED,
                offset,
                isolation,
                max_bytes: 1 << 20,
                known_leader_epoch,
            };
            let fetched = self.fetch_some(plan, end)?;
            offset = fetched.next_offset;
            records.extend(
                fetched
                    .records
                    .into_iter()
                    .filter(|record| record.offset < end),
            );
        }
        Ok(records)
    }
}
