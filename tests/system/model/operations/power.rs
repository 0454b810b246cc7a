//! Power cuts. The process dies first, so it acknowledges nothing that the dead file system has told it.

use std::ffi::OsString;
use std::fs;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Result;
use rand::RngExt;

use super::Worker;
use crate::cluster::NodeId;
use crate::disk::{PowerSwitch, Writeback};
use crate::layout::{name_of, partition_of};
use crate::model::TopicId;
use crate::random::pick;

/// A cut that waits for a roll happens after this time at the latest.
const ROLL_PATIENCE: Duration = Duration::from_millis(1_500);
/// About a dozen segments.
const MAX_STREAM_BATCHES: usize = 60;
const ROLL_POLL: Duration = Duration::from_micros(500);

impl Worker<'_> {
    pub(super) fn cut_power(&mut self) -> Result<()> {
        let nodes = [self.any_node()];
        self.cut(&nodes, self.switches(&nodes)?)?;
        self.restart(&nodes)
    }

    pub(super) fn cut_power_of_all(&mut self) -> Result<()> {
        let nodes = self.run.cluster.nodes();
        self.cut(&nodes, self.switches(&nodes)?)?;
        self.start_nodes(&nodes)
    }

    /// Cuts the power as soon as a new segment appears.
    pub(super) fn cut_power_during_roll(&mut self) -> Result<()> {
        let nodes = self.one_or_all_nodes();
        let switches = self.switches(&nodes)?;
        if self.rng.random() {
            self.run.cluster.disk(nodes[0])?.slow_down()?;
        }
        let (began, segments) = (Instant::now(), self.active_segments(nodes[0]));
        while began.elapsed() < ROLL_PATIENCE {
            if self.active_segments(nodes[0]) != segments {
                self.run.count("(cuts that met a roll)");
                break;
            }
            std::thread::sleep(ROLL_POLL);
        }
        self.cut(&nodes, switches)?;
        self.restart(&nodes)
    }

    /// Writes to a stream until a node has a recycled segment, and cuts the power.
    pub(super) fn cut_power_in_recycled_segment(&mut self) -> Result<()> {
        let nodes = self.one_or_all_nodes();
        let switches = self.switches(&nodes)?;
        if let Some(stream) = self.any_stream() {
            for _ in 0..MAX_STREAM_BATCHES {
                self.produce_in_session(stream)?;
                if nodes.iter().any(|node| self.has_recycled_segment(*node)) {
                    break;
                }
            }
        }
        self.cut(&nodes, switches)?;
        self.restart(&nodes)
    }

    /// A kill or a cut, a start, and a cut during the recovery or just after it.
    pub(super) fn fail_during_recovery(&mut self) -> Result<()> {
        let nodes = self.one_or_all_nodes();
        if self.rng.random() {
            self.kill_nodes(&nodes)?;
        } else {
            self.cut(&nodes, self.switches(&nodes)?)?;
        }
        let switches = self.switches(&nodes)?;
        self.start_briefly(&nodes)?;
        self.cut(&nodes, switches)?;
        self.start_nodes(&nodes)
    }

    fn one_or_all_nodes(&mut self) -> Vec<NodeId> {
        if self.rng.random() {
            vec![self.any_node()]
        } else {
            self.run.cluster.nodes()
        }
    }

    fn switches(&self, nodes: &[NodeId]) -> Result<Vec<PowerSwitch>> {
        let switch = |node: &NodeId| self.run.cluster.disk(*node)?.power_switch();
        nodes.iter().map(switch).collect()
    }

    /// Cuts the power of `nodes` at once, and mounts their disks again.
    fn cut(&mut self, nodes: &[NodeId], mut switches: Vec<PowerSwitch>) -> Result<()> {
        use Writeback::{Metadata, Nothing, SomeFiles};
        let cluster = &self.run.cluster;
        let writeback = pick(&mut self.rng, &[Nothing, Nothing, Metadata, SomeFiles]);
        let mut killed = cluster.begin_kill(nodes)?;
        self.event(format!(
            "cut the power of nodes {nodes:?}, writeback {writeback:?}"
        ));
        if writeback == SomeFiles {
            killed.clear();
            for node in nodes {
                cluster.disk(*node)?.flush_some_files(&mut self.rng)?;
            }
        }
        switches.iter_mut().try_for_each(|s| s.cut(writeback))?;
        // A drop waits for the process.
        drop(killed);
        for (node, switch) in nodes.iter().zip(switches) {
            cluster.disk(*node)?.restore_power(switch)?;
        }
        if nodes.iter().any(|node| self.has_recycled_segment(*node)) {
            self.run.count("(cuts that met a recycled segment)");
        }
        self.run.cuts.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// The name of the newest segment of each topic on a node.
    fn active_segments(&self, node: NodeId) -> Vec<Option<OsString>> {
        let newest = |topic: TopicId| {
            self.file_names(node, topic)
                .filter(|name| name.as_encoded_bytes().ends_with(b".log"))
                .max()
        };
        self.run.logs().map(newest).collect()
    }

    fn has_recycled_segment(&self, node: NodeId) -> bool {
        let mut names = self.run.logs().flat_map(|log| self.file_names(node, log));
        names.any(|name| name.as_encoded_bytes().ends_with(b".recycled"))
    }

    fn file_names(&self, node: NodeId, topic: TopicId) -> impl Iterator<Item = OsString> {
        let log_dirs = self.run.cluster.log_dirs(node).into_iter();
        let listings = log_dirs.flat_map(move |dir| {
            fs::read_dir(dir.join(format!("{}-{}", name_of(topic), partition_of(topic))))
        });
        listings.flatten().flatten().map(|entry| entry.file_name())
    }
}
