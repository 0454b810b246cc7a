//! A spare broker joins, gets replicas from a balance, and is decommissioned, beside all faults of
//! the other nodes. The operation ends with the spare broker unregistered and stopped.

use anyhow::Result;
use rand::RngExt;
use serde_json::Value;

use super::Worker;
use crate::client::Unavailable;
use crate::random::pause;

impl Worker<'_> {
    /// New replicas start after the uploaded segments, or copy all that their leader has.
    pub(super) fn switch_bootstrap(&mut self) -> Result<()> {
        let key = "follower.fetch.last.tiered.offset.enable";
        let value = self.rng.random_bool(0.7).to_string();
        self.event(format!("{key}={value}"));
        self.client.configure_brokers(key, &value)
    }

    pub(super) fn add_and_decommission_broker(&mut self) -> Result<()> {
        let (cluster, spare) = (&self.run.cluster, self.run.cluster.spare());
        let route = format!("/cluster/decommission?broker={spare}");
        cluster.empty_disks(spare)?;
        self.start_nodes(&[spare])?;
        self.request("POST", "/cluster/balance")?;
        self.disturb_spare()?;
        if self.rng.random_bool(0.3) {
            self.request("DELETE", "/cluster/balance")?;
        } else {
            self.await_operations("the end of the balance", |found| {
                found["balancing"] == false
            })?;
            self.disturb_spare()?;
        }
        self.request("POST", &route)?;
        if self.rng.random_bool(0.3) {
            pause(&mut self.rng, 1_500);
            self.request("DELETE", &route)?;
            self.request("POST", &route)?;
        }
        self.await_operations("the end of the decommission", |found| {
            found["decommissions"][0]["finished"] == true && found["moves"] == 0
        })?;
        self.kill_nodes(&[spare])
    }

    /// The last node arrives late, so the internal topics get their last replica during the workload.
    pub fn create_internal_topics_without_last_node(&mut self) -> Result<()> {
        let late = self.run.cluster.spare() - 1;
        self.kill_nodes(&[late])?;
        self.client.unregister(late)?;
        self.client.await_coordinator(0, "producer0")?;
        self.client.await_coordinator(1, "transactor0")?;
        self.run.count("(brokers that arrived late)");
        self.start_nodes(&[late])
    }

    /// Lets records reach the spare broker, and sometimes kills it.
    fn disturb_spare(&mut self) -> Result<()> {
        let spare = [self.run.cluster.spare()];
        pause(&mut self.rng, 2_000);
        if self.rng.random_bool(0.25) {
            self.kill_nodes(&spare)?;
            self.start_nodes(&spare)?;
        }
        Ok(())
    }

    fn request(&mut self, method: &str, route: &str) -> Result<()> {
        self.event(format!("{method} {route}"));
        self.client
            .retry(route, |client| match client.call_route(method, route) {
                // The response to an earlier attempt was lost.
                Err(error) if error.to_string().contains("is not being decommissioned") => Ok(()),
                result => result.map(drop),
            })
    }

    /// Waits until every node agrees, because one may have old metadata.
    fn await_operations(&mut self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
        let nodes = self.run.cluster.nodes().len();
        self.client.retry(what, |client| {
            (0..nodes).try_for_each(|_| {
                let found = client.call_route("GET", "/cluster/operations")?;
                Ok(holds(&found)
                    .then_some(())
                    .ok_or_else(|| Unavailable(found.to_string()))?)
            })
        })
    }
}
