//! Ends the stop lease of this node's previous process, once this process is in sync (ADR 79).

use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::{ClusterImage, CommandExtension, ControllerCommand};
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::Quorum;
use strandline_types::BrokerId;
use uuid::Uuid;

use crate::admin::out_of_sync;

const PAUSE: Duration = Duration::from_millis(250);

/// This process.
pub(super) struct Successor {
    pub node: BrokerId,
    pub incarnation: Uuid,
    pub is_broker: bool,
}

impl Successor {
    /// A lease that is granted after this process has joined is for its own stop, also if the active
    /// controller has not heard its incarnation yet.
    pub async fn end_earlier_lease(self, quorum: Arc<Quorum>) {
        let mut image = confirmed_image(&quorum).await;
        let lease = image.stop_lease(self.node);
        let Some(lease) = lease.filter(|lease| lease.incarnation != self.incarnation) else {
            return;
        };
        while image.stop_lease(self.node) == Some(lease) && lease.expires_ms > now_ms() {
            // A controller that has confirmed its image has caught up.
            if !self.is_broker || self.is_in_sync(&image) {
                let end = ControllerCommand::Extension(CommandExtension::EndStopLease(lease));
                if let Err(error) = quorum.submit_command(end).await {
                    tracing::debug!(%error, "the stop lease has not ended yet");
                }
            }
            tokio::time::sleep(PAUSE).await;
            image = confirmed_image(&quorum).await;
        }
    }

    fn is_in_sync(&self, image: &ClusterImage) -> bool {
        let registered = image.brokers.get(&self.node);
        registered.is_some_and(|broker| broker.incarnation == self.incarnation)
            && image.is_active(self.node)
            && out_of_sync(image, self.node).is_none()
    }
}

async fn confirmed_image(quorum: &Quorum) -> Arc<ClusterImage> {
    loop {
        if let Some(image) = quorum.current_image(Duration::from_secs(10)).await {
            return image;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
