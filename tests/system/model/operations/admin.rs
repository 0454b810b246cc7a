//! Administration of live topics: settings, DeleteRecords, elections, reassignments and moves between log directories.

use std::sync::atomic::Ordering;

use anyhow::Result;
use rand::RngExt;
use rand::seq::SliceRandom;
use strandline_wire::ErrorCode;
use strandline_wire::special_timestamp::EARLIEST;

use super::Worker;
use crate::client::{is_retriable, tolerate};
use crate::cluster::NodeId;
use crate::layout::{LOGS, name_of};
use crate::model::TopicId;
use crate::random::pick;
use crate::settings::TopicSettings;

impl Worker<'_> {
    pub fn create_topic(&mut self, topic: TopicId) -> Result<()> {
        let (settings, replicas) = (self.settings(topic), self.random_replicas());
        let described = settings.describe(None);
        self.event(format!("create t{topic} on {replicas:?}: {described}"));
        self.run.model().configure(topic, &settings);
        self.client.create_topic(topic, &replicas, &settings)?;
        self.end_offset(topic).map(drop)
    }

    pub fn add_partition(&mut self) -> Result<()> {
        let log = self.run.logs().end;
        if log == LOGS {
            return Ok(());
        }
        let replicas = self.random_replicas();
        self.event(format!("add t{log} to {} on {replicas:?}", name_of(log)));
        let settings = self.settings(log);
        self.run.model().configure(log, &settings);
        self.client.create_partition(log, &replicas)?;
        self.end_offset(log)?;
        self.run.log_count.store(log + 1, Ordering::Release);
        self.run.count("(partitions added)");
        Ok(())
    }

    pub(super) fn change_settings(&mut self) -> Result<()> {
        let topic = self.any_topic();
        let mut settings = self.settings(topic);
        for _ in 0..3 {
            settings.change(&self.run.topic(topic).profile, &mut self.rng);
        }
        self.configure(topic, settings)
    }

    pub(super) fn delete_records(&mut self) -> Result<()> {
        let topic = self.any_topic();
        if !self.run.topic(topic).profile.uses_delete_records {
            return Ok(());
        }
        let start_offset = self.position(topic, EARLIEST)?;
        let end_offset = self.end_offset(topic)?.max(start_offset);
        let offset = self.rng.random_range(start_offset..=end_offset);
        self.event(format!("delete records of t{topic} below {offset}"));
        self.run.model().request_deletion(topic, offset);
        let deleted = if offset % 2 == 0 && self.client.delete_records_in_console(topic, offset)? {
            self.run.count("(deletions in the console)");
            Ok(())
        } else {
            self.client.delete_records(topic, offset)
        };
        // A topic that is only compacted rejects the request.
        if tolerate(deleted, &[ErrorCode::PolicyViolation])?.is_some() {
            self.run.model().confirm_deletion(topic, offset);
        }
        Ok(())
    }

    pub(super) fn elect_leader(&mut self) -> Result<()> {
        let topic = self.any_topic();
        self.elect_another_replica(topic)
    }

    /// Makes a random follower the preferred leader, and asks for its election.
    pub(super) fn elect_another_replica(&mut self, topic: TopicId) -> Result<()> {
        let state = self.client.retry("Metadata", |c| c.describe(topic))?;
        let mut replicas = state.replicas;
        replicas.retain(|node| *node != self.run.cluster.spare());
        replicas.shuffle(&mut self.rng);
        if replicas.first() == state.leader.as_ref() {
            replicas.reverse();
        }
        if replicas.len() <= 1 {
            return Ok(());
        }
        self.event(format!("elect the first of {replicas:?} for t{topic}"));
        self.client.reassign(topic, &replicas)?;
        best_effort(self.client.elect(topic))
    }

    pub(super) fn reassign(&mut self) -> Result<()> {
        let (topic, replicas) = (self.any_topic(), self.random_replicas());
        if self.run.cluster.nodes().len() == 1 {
            return Ok(());
        }
        self.event(format!("reassign t{topic} to {replicas:?}"));
        self.client.reassign(topic, &replicas)
    }

    pub(super) fn move_between_log_dirs(&mut self) -> Result<()> {
        let (topic, node) = (self.any_topic(), self.any_node());
        let index = self.rng.random_range(0..2);
        self.event(format!(
            "move t{topic} of node {node} to log directory {index}"
        ));
        let log_dir = &self.run.cluster.log_dirs(node)[index];
        best_effort(self.client.move_replica(node, topic, log_dir))
    }

    pub fn settings(&self, topic: TopicId) -> TopicSettings {
        self.run.topic(topic).settings.lock().unwrap().clone()
    }

    pub fn configure(&mut self, topic: TopicId, settings: TopicSettings) -> Result<()> {
        let changes = settings.describe(Some(&self.settings(topic)));
        if changes.is_empty() {
            return Ok(());
        }
        self.event(format!("configure t{topic}: {changes}"));
        for log in self.run.siblings(topic) {
            self.run.model().configure(log, &settings);
        }
        let configured = self.client.configure_topic(topic, &settings);
        if configured
            .as_ref()
            .is_err_and(|error| format!("{error:#}").contains("have evicted records"))
            && settings.effective_local_retention().bytes != Some(0)
        {
            self.run.count("(disablings rejected after an eviction)");
            let mut lossy = TopicSettings {
                read_only_tier: false,
                inherits_local_retention: false,
                ..settings
            };
            lossy.local_retention.bytes = Some(0);
            self.configure(
                topic,
                TopicSettings {
                    tiered: true,
                    ..lossy
                },
            )?;
            return self.configure(topic, lossy);
        }
        configured?;
        *self.run.topic(topic).settings.lock().unwrap() = settings;
        for log in self.run.siblings(topic) {
            let end_offset = self.end_offset(log)?;
            self.run.model().confirm_settings(log, end_offset);
        }
        Ok(())
    }

    fn random_replicas(&mut self) -> Vec<NodeId> {
        let mut replicas = self.run.cluster.nodes();
        replicas.shuffle(&mut self.rng);
        replicas.truncate(pick(&mut self.rng, &[1, 2, 2, 2, 3, 3, 3, 3, 3, 3]));
        replicas
    }
}

/// Ignores the errors of a node that is down, out of sync or without the replica.
fn best_effort(result: Result<()>) -> Result<()> {
    result.or_else(|error| {
        if is_retriable(&error) {
            Ok(())
        } else {
            Err(error)
        }
    })
}
