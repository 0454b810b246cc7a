//! The table of Strandline's own requests between brokers.

use std::sync::Arc;

use futures::future::BoxFuture;
use strandline_cluster::balancing::ReportRequest;
use strandline_coordinator_runtime::share::ShareRequest;
use strandline_coordinator_runtime::transactions::StatusRequest;
use strandline_link::{
    CopyOffsets, CopyShareOffsets, MirrorBatchRequest, ProgressRequest, ReadersRequest, SyncRequest,
};
use strandline_remote::relay::ReadSection;
use strandline_remote::{RecoveryRequest, StoreReportRequest};
use strandline_replica::peer::{PeerError, PeerRequest, PeerServer, serve};
use strandline_replica::{KnownProducers, SlowReplicas};

use crate::forwarding::ConsoleRequest;
use crate::share::{AppendDeadLetters, copy_share_offsets};
use crate::{RequestHandler, Services};

impl PeerServer for Services {
    fn serve(self: Arc<Self>, kind: u16, body: &[u8]) -> BoxFuture<'_, Result<Vec<u8>, PeerError>> {
        Box::pin(async move {
            let handler = RequestHandler(self.clone());
            let recovery = self.recovery.as_ref();
            match kind {
                StatusRequest::KIND => {
                    serve(body, |r: StatusRequest| r.serve(&self.transactions)).await
                }
                RecoveryRequest::KIND => {
                    serve(body, |r: RecoveryRequest| {
                        r.serve(&self.node, &self.partitions, recovery)
                    })
                    .await
                }
                ReportRequest::KIND => {
                    serve(body, |r: ReportRequest| r.serve(&self.balancer)).await
                }
                StoreReportRequest::KIND => {
                    serve(body, |r: StoreReportRequest| {
                        r.serve(&self.node, &self.partitions, self.tier.as_ref())
                    })
                    .await
                }
                ConsoleRequest::KIND => {
                    serve(body, |r: ConsoleRequest| handler.serve_console(r)).await
                }
                ShareRequest::KIND => {
                    serve(body, |r: ShareRequest| {
                        r.serve(&self.share, &self.partitions)
                    })
                    .await
                }
                AppendDeadLetters::KIND => {
                    serve(body, |r: AppendDeadLetters| r.serve(self.clone())).await
                }
                ProgressRequest::KIND => {
                    serve(body, |r: ProgressRequest| r.serve(&self.links)).await
                }
                SyncRequest::KIND => serve(body, |r: SyncRequest| r.serve(&self.links)).await,
                ReadersRequest::KIND => serve(body, |r: ReadersRequest| r.serve(&self.links)).await,
                MirrorBatchRequest::KIND => {
                    serve(body, |r: MirrorBatchRequest| r.serve(&self.links)).await
                }
                CopyOffsets::KIND => serve(body, |r: CopyOffsets| r.serve(&self.links)).await,
                CopyShareOffsets::KIND => serve(body, |r| copy_share_offsets(&self, r)).await,
                ReadSection::KIND => {
                    serve(body, |r: ReadSection| r.download(self.relay.clone())).await
                }
                KnownProducers::KIND => {
                    serve(body, |r: KnownProducers| r.serve(&self.partitions)).await
                }
                SlowReplicas::KIND => {
                    serve(body, |_: SlowReplicas| {
                        SlowReplicas::serve(&self.node, &self.partitions)
                    })
                    .await
                }
                _ => Err(PeerError::Unsupported),
            }
        })
    }
}
