//! Replication through the bucket, which must change nothing that the model can see.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;

use super::Worker;
use crate::client::Client;
use crate::model::TopicId;
use crate::random::{pause, pick};
use crate::s3::Fault;

impl Worker<'_> {
    pub(super) fn switch_relay(&mut self) -> Result<()> {
        let topic = self.any_topic();
        self.choose_relay(topic)
    }

    pub fn choose_relay(&mut self, topic: TopicId) -> Result<()> {
        let value = self.rng.random_bool(0.7).to_string();
        self.event(format!("relay t{topic}: {value}"));
        self.client
            .set_topic_setting(topic, "strandline.relay.enable", &value)
    }

    /// The relay leaves out a connection that waits for each response, as a worker's does.
    #[expect(clippy::unnecessary_wraps, reason = "all operations have one type")]
    pub(super) fn reconnect(&mut self) -> Result<()> {
        self.client = Client::new(self.run);
        Ok(())
    }

    #[expect(clippy::unnecessary_wraps, reason = "all operations have one type")]
    pub(super) fn lose_relay_objects(&mut self) -> Result<()> {
        let store = &self.run.cluster.store.server;
        if self.rng.random_bool(0.3) {
            let method = pick(&mut self.rng, &["PUT", "GET"]);
            self.event(format!("slow {method} of relay objects"));
            let slow = Fault::SlowFirstByte(Duration::from_millis(2500));
            store.inject(method, "/relay/", pick(&mut self.rng, &[1, 3]), slow);
            return Ok(());
        }
        if self.rng.random() {
            self.event("corrupt relay objects");
            store.inject(
                "GET",
                "/relay/",
                pick(&mut self.rng, &[1, 3]),
                Fault::FlipBit,
            );
            return Ok(());
        }
        self.event("delete relay objects");
        for _ in 0..200 {
            store.remove("/relay/");
            pause(&mut self.rng, 2);
        }
        Ok(())
    }
}
