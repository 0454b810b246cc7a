//! Clean restarts, `kill -9`, frozen processes and slow disks. Every operation ends with all nodes up.

use anyhow::Result;
use rustix::process::Signal;

use super::Worker;
use crate::client::Unavailable;
use crate::cluster::NodeId;
use crate::random::{pause, pick};

impl Worker<'_> {
    pub(super) fn restart_cleanly(&mut self) -> Result<()> {
        let node = self.any_node();
        self.event(format!("stop node {node}"));
        self.run.cluster.stop(node)?;
        self.restart(&[node])
    }

    /// Restarts every node as soon as it gets the lease to stop.
    pub(super) fn restart_in_turn(&mut self) -> Result<()> {
        for node in self.run.cluster.nodes() {
            let route = format!("/cluster/stop-lease?node={node}&duration_ms=3600000");
            self.client.retry(&route, |client| {
                let verdict = client.call_route("POST", &route)?;
                let can_stop = (verdict["can_stop"] == true).then_some(());
                Ok(can_stop.ok_or_else(|| Unavailable(verdict.to_string()))?)
            })?;
            self.event(format!("stop node {node}"));
            self.run.cluster.stop(node)?;
            self.start_nodes(&[node])?;
        }
        Ok(())
    }

    pub(super) fn kill(&mut self) -> Result<()> {
        let node = self.any_node();
        self.kill_nodes(&[node])?;
        self.restart(&[node])
    }

    pub(super) fn kill_while_starting(&mut self) -> Result<()> {
        let node = self.any_node();
        self.kill_nodes(&[node])?;
        self.start_briefly(&[node])?;
        self.kill_nodes(&[node])?;
        self.restart(&[node])
    }

    pub(super) fn kill_all(&mut self) -> Result<()> {
        let nodes = self.run.cluster.nodes();
        self.kill_nodes(&nodes)?;
        self.start_nodes(&nodes)
    }

    /// Stops the process for a while, often long enough for the others to replace it.
    pub(super) fn freeze(&mut self) -> Result<()> {
        let node = self.any_node();
        self.event(format!("freeze node {node}"));
        self.run.cluster.signal(node, Signal::STOP)?;
        let max_ms = if self.run.cluster.nodes().len() == 1 {
            200
        } else {
            5_000
        };
        pause(&mut self.rng, max_ms);
        self.event(format!("resume node {node}"));
        self.run.cluster.signal(node, Signal::CONT)?;
        self.client.await_node(node)
    }

    pub(super) fn slow_disk(&mut self) -> Result<()> {
        let node = self.any_node();
        let delay_ms = pick(&mut self.rng, &[10, 100, 900]);
        self.event(format!("flushes of node {node} take {delay_ms} ms"));
        self.run
            .cluster
            .with_slow_flushes(node, delay_ms, || pause(&mut self.rng, 3_000))?;
        self.client.await_node(node)
    }

    /// Blocks the flushes of one log directory or both, mostly beyond the broker's deadline.
    pub(super) fn hang_disk(&mut self) -> Result<()> {
        let node = self.any_node();
        let (from, to) = pick(&mut self.rng, &[(0, 1), (1, 2), (0, 2)]);
        self.event(format!("log directories {from}..{to} of node {node} hang"));
        let cluster = &self.run.cluster;
        let hang = cluster.hang_flushes(node, &cluster.log_dirs(node)[from..to])?;
        pause(&mut self.rng, 7_000);
        if pick(&mut self.rng, &[false, false, true]) {
            self.kill_nodes(&[node])?;
            drop(hang);
            return self.restart(&[node]);
        }
        drop(hang);
        self.event(format!("the disks of node {node} respond"));
        self.client.await_node(node)
    }

    /// Starts the nodes and waits until they serve.
    pub fn start_nodes(&mut self, nodes: &[NodeId]) -> Result<()> {
        self.spawn(nodes)?;
        nodes
            .iter()
            .try_for_each(|node| self.client.await_node(*node))
    }

    /// Starts the nodes after a while. The rest of the cluster moves on in the meantime, if there is one.
    pub(super) fn restart(&mut self, nodes: &[NodeId]) -> Result<()> {
        if nodes.len() < self.run.cluster.nodes().len() {
            let max_ms = pick(&mut self.rng, &[0, 1_000, 2_500]);
            pause(&mut self.rng, max_ms);
        }
        self.start_nodes(nodes)
    }

    /// Starts the nodes, and returns at a random point of their recovery or just after it.
    pub(super) fn start_briefly(&mut self, nodes: &[NodeId]) -> Result<()> {
        self.spawn(nodes)?;
        let max_ms = pick(&mut self.rng, &[60, 200, 700]);
        pause(&mut self.rng, max_ms);
        Ok(())
    }

    pub(super) fn kill_nodes(&mut self, nodes: &[NodeId]) -> Result<()> {
        self.event(format!("kill nodes {nodes:?}"));
        self.run.cluster.kill(nodes)
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        pick(&mut self.rng, &self.run.cluster.nodes())
    }

    fn spawn(&mut self, nodes: &[NodeId]) -> Result<()> {
        self.event(format!("start nodes {nodes:?}"));
        nodes
            .iter()
            .try_for_each(|node| self.run.cluster.start(*node))
    }
}
