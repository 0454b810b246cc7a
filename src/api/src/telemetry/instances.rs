//! The clients that push metrics: the times of their requests, and their last series.
//!
//! The last eighth of the instances and of the series is reserved for clients that have few.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::messages::PushTelemetryRequest;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_node::limits::quotas::client_key::{ClientKey, available};
use strandline_node::runtime::clock::monotonic;
use strandline_types::MonotonicMs;
use strandline_types::sync::{Mutex, MutexGuard};
use strandline_wire::ErrorCode;
use uuid::Uuid;

use super::otlp::Series;
use super::subscriptions::{ClientSubscription, Subscriptions};
use crate::Call;

/// The size of Kafka's cache of client instances.
const MAX_INSTANCES: usize = 16_384;
/// A client is forgotten after three push intervals without a request, but no sooner than this.
const MIN_EXPIRY_MS: i64 = 60_000;
const SWEEP_INTERVAL_MS: i64 = 1000;

pub struct ClientTelemetry {
    /// `telemetry.max.bytes`
    pub(super) max_bytes: usize,
    max_series: usize,
    subscriptions: Mutex<Subscriptions>,
    instances: Mutex<Instances>,
}

pub struct Push {
    /// The labels that name the client.
    pub labels: Vec<(String, String)>,
    pub series: Vec<Series>,
}

#[derive(Default)]
struct Instances {
    by_id: HashMap<Uuid, Instance>,
    by_client: HashMap<ClientKey, Usage>,
    series: usize,
    dropped: u64,
    swept_at: MonotonicMs,
}

#[derive(Clone, Copy, Default)]
struct Usage {
    instances: usize,
    series: usize,
}

#[derive(Default)]
struct Instance {
    /// The client that used the id first.
    client: ClientKey,
    subscription_id: i32,
    /// The earliest times of the next requests.
    next_get: MonotonicMs,
    next_push: MonotonicMs,
    expires_at: MonotonicMs,
    has_terminated: bool,
    push: Option<Arc<Push>>,
}

impl Instance {
    fn series(&self) -> usize {
        self.push.as_ref().map_or(0, |push| push.series.len())
    }
}

impl Instances {
    fn sweep(&mut self, now: MonotonicMs) {
        if now.ms_since(self.swept_at) >= SWEEP_INTERVAL_MS {
            self.swept_at = now;
            self.by_id.retain(|_, instance| now < instance.expires_at);
            self.series = self.by_id.values().map(Instance::series).sum();
            self.by_client.clear();
            for instance in self.by_id.values() {
                let usage = self.by_client.entry(instance.client).or_default();
                usage.instances += 1;
                usage.series += instance.series();
            }
        }
    }

    /// `None` if the client has nothing to push, or there is no place for it.
    fn touch(
        &mut self,
        client: ClientKey,
        id: Uuid,
        subscription: &ClientSubscription,
        now: MonotonicMs,
    ) -> Option<&mut Instance> {
        self.sweep(now);
        if subscription.prefixes.is_empty() {
            return None;
        }
        if !self.by_id.contains_key(&id) {
            let own = self.by_client.get(&client).map_or(0, |own| own.instances);
            if available(MAX_INSTANCES, self.by_id.len(), own) == 0 {
                return None;
            }
            self.by_client.entry(client).or_default().instances += 1;
        }
        let instance = self.by_id.entry(id).or_insert_with(|| Instance {
            client,
            ..Instance::default()
        });
        if std::mem::replace(&mut instance.subscription_id, subscription.id) != subscription.id {
            (instance.next_get, instance.next_push) = (now, now);
        }
        instance.expires_at =
            now.plus_ms(MIN_EXPIRY_MS.max(3 * i64::from(subscription.interval_ms)));
        Some(instance)
    }
}

impl ClientTelemetry {
    pub fn new(config: &BrokerConfig) -> Self {
        Self {
            max_bytes: config.number_of(keys::TELEMETRY_MAX_BYTES).max(1) as usize,
            max_series: config
                .number_of(keys::STRANDLINE_TELEMETRY_MAX_SERIES)
                .max(0) as usize,
            subscriptions: Mutex::default(),
            instances: Mutex::default(),
        }
    }

    /// The last push of every client that has not expired.
    pub fn pushes(&self) -> Vec<Arc<Push>> {
        let mut instances = self.instances();
        instances.sweep(monotonic());
        instances
            .by_id
            .values()
            .filter_map(|instance| instance.push.clone())
            .collect()
    }

    pub fn dropped_series(&self) -> u64 {
        self.instances().dropped
    }

    pub(super) fn subscription(&self, call: &Call, instance: Uuid) -> ClientSubscription {
        let mut subscriptions = self.subscriptions.lock();
        subscriptions.follow(&call.image());
        subscriptions.of_client(call, instance)
    }

    pub(super) fn admit_get(
        &self,
        client: ClientKey,
        id: Uuid,
        subscription: &ClientSubscription,
        now: MonotonicMs,
    ) -> Result<(), ErrorCode> {
        match self.instances().touch(client, id, subscription, now) {
            Some(instance) if now < instance.next_get => {
                return Err(ErrorCode::ThrottlingQuotaExceeded);
            }
            Some(instance) => {
                (instance.next_get, instance.next_push) =
                    (now.plus_ms(subscription.interval_ms.into()), now);
            }
            None => {}
        }
        Ok(())
    }

    /// Returns whether the push can be stored.
    pub(super) fn admit_push(
        &self,
        client: ClientKey,
        id: Uuid,
        subscription: &ClientSubscription,
        request: &PushTelemetryRequest,
        now: MonotonicMs,
    ) -> Result<bool, ErrorCode> {
        let mut instances = self.instances();
        let Some(instance) = instances.touch(client, id, subscription, now) else {
            instances.dropped += u64::from(!subscription.prefixes.is_empty());
            return Ok(false);
        };
        if std::mem::replace(&mut instance.has_terminated, request.terminating) {
            instance.has_terminated = true;
            return Err(ErrorCode::InvalidRequest);
        } else if request.terminating {
            instance.expires_at = now.plus_ms(MIN_EXPIRY_MS);
        } else if now < instance.next_push {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        // The client's timer and the network are not exact.
        instance.next_push = now.plus_ms(i64::from(subscription.interval_ms) * 9 / 10);
        Ok(true)
    }

    /// Replaces a client's series. Series above `strandline.telemetry.max.series` are dropped.
    pub(super) fn store(&self, id: Uuid, mut push: Push, dropped: usize) {
        let instances = &mut *self.instances();
        let Some(instance) = instances.by_id.get_mut(&id) else {
            return;
        };
        let others = instances.series.saturating_sub(instance.series());
        let usage = instances.by_client.entry(instance.client).or_default();
        let own = usage.series.saturating_sub(instance.series());
        // An instance keeps the series that it has, even if others have since entered the reserve.
        let most = available(self.max_series, others, own).max(instance.series());
        let kept = push.series.len().min(most);
        usage.series = own + kept;
        instances.dropped += (dropped + push.series.len() - kept) as u64;
        push.series.truncate(kept);
        push.series.shrink_to_fit();
        instances.series = others + kept;
        instance.push = (kept > 0).then(|| Arc::new(push));
    }

    fn instances(&self) -> MutexGuard<'_, Instances> {
        self.instances.lock()
    }
}
