//! Dynamic changes of a listener's users, while nodes stop and start.

use anyhow::{Result, bail};
use rand::RngExt;

use super::Worker;
use crate::random::pick;
use crate::violation::Rule;

impl Worker<'_> {
    /// Revokes the password of the properties file on one node, and tries it again and again.
    pub fn rotate_password(&mut self) -> Result<()> {
        let node = pick(&mut self.rng, &self.run.cluster.nodes());
        let generation = self.rng.random_range(1..u32::MAX);
        self.client.set_guest_password(node, generation)?;
        self.detail(format!("changed the guest's password on node {node}"));
        for _ in 0..10 {
            if self.client.admits_guest(node, 0)? {
                bail!(
                    Rule::RevokedPassword
                        .broken(format!("node {node} accepts the password of its file"))
                );
            }
        }
        if !self.client.admits_guest(node, generation)? {
            bail!(Rule::RevokedPassword.broken(format!("node {node} refuses the new password")));
        }
        Ok(())
    }
}
