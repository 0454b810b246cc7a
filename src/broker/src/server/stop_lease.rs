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
    pub async fn end_earlier_leases(self, quorum: Arc<Quorum>) {
        let mut images = quorum.subscribe();
        let earlier = |image: &ClusterImage| {
            let lease = image.stop_lease(self.node);
            lease.filter(|lease| {
                lease.incarnation != self.incarnation && lease.expires_ms > now_ms()
            })
        };
        while images
            .wait_for(|image| earlier(image).is_some())
            .await
            .is_ok()
        {
            // A controller that has confirmed its image has caught up.
            let image = quorum.current_image(Duration::from_secs(10)).await;
            let image = image.filter(|image| !self.is_broker || self.is_in_sync(image));
            if let Some(lease) = image.and_then(|image| earlier(&image)) {
                let end = ControllerCommand::Extension(CommandExtension::EndStopLease(lease));
                if let Err(error) = quorum.submit_command(end).await {
                    tracing::debug!(%error, "the stop lease has not ended yet");
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn is_in_sync(&self, image: &ClusterImage) -> bool {
        let registered = image.brokers.get(&self.node);
        registered.is_some_and(|broker| broker.incarnation == self.incarnation)
            && image.is_active(self.node)
            && out_of_sync(image, self.node).is_none()
    }
}
