//! Keeps restore points from expiring while a clone reads them.
//!
//! A pin is a lease in the memory of every broker, because any of them may become the one that
//! expires restore points. The pin of a broker that dies ends by itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_types::sync::Mutex;

use crate::Recovery;
use crate::backup::peer::Request;

const RENEWAL: Duration = Duration::from_secs(2);
const LEASE: Duration = Duration::from_secs(30);
const MAX_PINS: usize = 1000;

/// By a random token: the oldest restore point that is kept, and the time of the last renewal.
#[derive(Default)]
pub(crate) struct PointPins(Mutex<HashMap<u64, (u64, Instant)>>);

impl PointPins {
    /// `None` ends the pin.
    pub fn set(&self, token: u64, oldest: Option<u64>) {
        let mut pins = self.0.lock();
        pins.retain(|other, (_, renewed)| *other != token && renewed.elapsed() < LEASE);
        if let Some(oldest) = oldest.filter(|_| pins.len() < MAX_PINS) {
            pins.insert(token, (oldest, Instant::now()));
        }
    }

    pub fn holds(&self, point: u64) -> bool {
        let is_held =
            |(oldest, renewed): &(u64, Instant)| *oldest <= point && renewed.elapsed() < LEASE;
        self.0.lock().values().any(is_held)
    }
}

impl Recovery {
    /// Runs `work`, while the restore points from `oldest` on do not expire.
    pub(super) async fn pinning<T>(
        self: &Arc<Self>,
        oldest: u64,
        work: impl Future<Output = T>,
    ) -> T {
        let token = rand::random();
        self.send_pin(token, Some(oldest)).await;
        let mut work = Box::pin(work);
        let result = loop {
            if let Ok(result) = tokio::time::timeout(RENEWAL, &mut work).await {
                break result;
            }
            self.send_pin(token, Some(oldest)).await;
        };
        self.send_pin(token, None).await;
        result
    }

    /// A broker that misses the pin may expire the restore point. The controller then rejects the clone.
    async fn send_pin(self: &Arc<Self>, token: u64, oldest: Option<u64>) {
        self.pins.set(token, oldest);
        let image = self.image();
        if image.feature_level(STRANDLINE_VERSION) >= LEVEL_4 {
            let others = image
                .live_brokers()
                .filter(|broker| broker.id.0 != self.node.id());
            let call = |id| self.call(id, Request::Pin(token, oldest), RENEWAL);
            join_all(others.map(|broker| call(broker.id))).await;
        }
    }
}
