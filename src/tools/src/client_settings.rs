//! The clients that Kafka's client properties describe.

use std::sync::Arc;
use std::time::Duration;

use strandline_client::{
    Acks, ClientOptions, Cluster, Consumer, ConsumerOptions, Delivery, GroupOptions, GroupProtocol,
    OffsetReset, Producer, ProducerOptions,
};
use strandline_security::ClientSecurity;
use strandline_security::jaas::{JAAS_LOCATION, location_in_java_options};
use strandline_wire::compression::Compression;

use crate::client_properties::{ClientKind, review};
use crate::failure::{Failure, warn};
use crate::properties::Properties;

/// Replaces `--bootstrap-server` where the option is not given.
pub const BOOTSTRAP_VARIABLE: &str = "STRANDLINE_BOOTSTRAP_SERVER";

/// The client's settings of a properties file.
pub fn options(
    properties: &Properties,
    client_id: &str,
    kind: ClientKind,
) -> Result<ClientOptions, Failure> {
    let defaults = ClientOptions::default();
    let resolved = properties.resolved().map_err(Failure::stderr)?;
    let properties = &resolved;
    let security = ClientSecurity::from_properties(&|key| match resolved.get(key) {
        None if key == JAAS_LOCATION => {
            location_in_java_options(&std::env::var("KAFKA_OPTS").ok()?)
        }
        value => value.map(str::to_owned),
    });
    if security.is_err()
        && let Some(explanation) = crate::librdkafka::explain(properties)
    {
        return Err(Failure::stderr(explanation));
    }
    review(properties, kind)?;
    Ok(ClientOptions {
        client_id: properties.get("client.id").unwrap_or(client_id).to_owned(),
        request_timeout: properties.millis("request.timeout.ms", defaults.request_timeout)?,
        api_timeout: properties.millis("default.api.timeout.ms", defaults.api_timeout)?,
        security: security.map_err(|error| {
            let text = error.to_string();
            properties.error(text.split(':').next().unwrap_or_default(), &text)
        })?,
        on_trouble: |trouble| eprintln!("{trouble}"),
    })
}

/// The brokers are those of the option, the environment or the properties.
pub fn cluster(
    option: Option<&str>,
    properties: &Properties,
    client_id: &str,
    kind: ClientKind,
) -> Result<Arc<Cluster>, Failure> {
    let variable = std::env::var(BOOTSTRAP_VARIABLE).ok();
    let configured = properties.get("bootstrap.servers");
    let address = option
        .or(variable.as_deref())
        .or(configured)
        .filter(|address| !address.is_empty());
    let address = address
        .ok_or_else(|| Failure::stderr("Missing required argument \"[bootstrap-server]\""))?;
    if configured.is_some_and(|configured| configured != address) {
        warn(&format!(
            "bootstrap.servers has no effect: this tool connects to {address}"
        ));
    }
    Ok(Cluster::new(address, options(properties, client_id, kind)?))
}

pub fn producer(
    cluster: Arc<Cluster>,
    properties: &Properties,
    on_delivery: impl Fn(Delivery) + Send + Sync + 'static,
) -> Result<Producer, Failure> {
    let defaults = ProducerOptions::default();
    let words = [
        ("all", Acks::All),
        ("-1", Acks::All),
        ("0", Acks::None),
        ("1", Acks::Leader),
    ];
    let acks = properties.choice("acks", &words)?.unwrap_or(Acks::All);
    let retries = properties.number("retries", u32::MAX)?;
    let transactional_id = properties.get("transactional.id").map(str::to_owned);
    let allows_idempotence = properties.flag("enable.idempotence", true)?;
    if transactional_id.is_some() && !allows_idempotence {
        return Err(Failure::stderr(
            "Cannot set a transactional.id without also enabling idempotence.",
        ));
    }
    let needs_idempotence = properties.flag("enable.idempotence", transactional_id.is_some())?;
    if needs_idempotence && acks != Acks::All {
        return Err(Failure::stderr(
            "Must set acks to all in order to use the idempotent producer. Otherwise we cannot guarantee idempotence.",
        ));
    }
    let codec = properties.get("compression.type").unwrap_or("none");
    let compression = Compression::from_name(codec.trim());
    let options = ProducerOptions {
        acks,
        compression: compression
            .ok_or_else(|| Failure::stderr(format!("Unknown compression name: {codec}")))?,
        linger: properties.millis("linger.ms", defaults.linger)?,
        batch_bytes: properties.number("batch.size", defaults.batch_bytes)?,
        buffer_bytes: properties.number("buffer.memory", defaults.buffer_bytes)?,
        max_request_bytes: properties.number("max.request.size", defaults.max_request_bytes)?,
        max_block: properties.millis("max.block.ms", defaults.max_block)?,
        delivery_timeout: properties.millis("delivery.timeout.ms", defaults.delivery_timeout)?,
        retry_backoff: properties.millis("retry.backoff.ms", defaults.retry_backoff)?,
        max_in_flight: properties.number(
            "max.in.flight.requests.per.connection",
            defaults.max_in_flight,
        )?,
        idempotent: allows_idempotence && acks == Acks::All,
        transactional_id,
        transaction_timeout_ms: properties
            .number("transaction.timeout.ms", defaults.transaction_timeout_ms)?,
        transaction_version: None,
    };
    let producer = Producer::new(cluster, options, on_delivery);
    producer.limit_retries(retries);
    Ok(producer)
}

pub struct ConsumerSettings {
    pub options: ConsumerOptions,
    group: String,
    member: GroupOptions,
    /// `exclude.internal.topics`
    pub excludes_internal: bool,
    /// `metadata.max.age.ms`
    pub metadata_age: Duration,
}

impl ConsumerSettings {
    pub fn new(cluster: &Cluster, properties: &Properties) -> Result<Self, Failure> {
        if !properties.flag("allow.auto.create.topics", true)? {
            cluster.forbid_topic_creation();
        }
        Ok(Self {
            options: consumer_options(properties)?,
            group: properties.get("group.id").unwrap_or_default().to_owned(),
            member: group_options(properties)?,
            excludes_internal: properties.flag("exclude.internal.topics", true)?,
            metadata_age: properties.millis("metadata.max.age.ms", Duration::from_mins(5))?,
        })
    }

    pub fn subscribe(&self, cluster: Arc<Cluster>, topics: &[String]) -> Consumer {
        Consumer::subscribe_with(
            cluster,
            &self.group,
            topics,
            self.options.clone(),
            &self.member,
        )
    }
}

fn group_options(properties: &Properties) -> Result<GroupOptions, Failure> {
    let protocols = [
        ("consumer", GroupProtocol::Consumer),
        ("classic", GroupProtocol::Classic),
    ];
    let mut member = GroupOptions::default();
    member.keeps_positions = true;
    member.protocol = properties
        .choice("group.protocol", &protocols)?
        .unwrap_or_default();
    member.instance_id = properties.get("group.instance.id").map(str::to_owned);
    member.remote_assignor = properties.get("group.remote.assignor").map(str::to_owned);
    let of_other_protocol: &[&str] = match member.protocol {
        GroupProtocol::Classic => &["group.remote.assignor"],
        _ => &["session.timeout.ms", "heartbeat.interval.ms"],
    };
    for key in of_other_protocol
        .iter()
        .filter(|key| properties.get(key).is_some())
    {
        warn(&format!("{key} has no effect with this group.protocol"));
    }
    Ok(member)
}

fn consumer_options(properties: &Properties) -> Result<ConsumerOptions, Failure> {
    let defaults = ConsumerOptions::default();
    let resets = [
        ("latest", OffsetReset::Latest),
        ("earliest", OffsetReset::Earliest),
        ("none", OffsetReset::None),
    ];
    let reset = properties
        .choice("auto.offset.reset", &resets)?
        .unwrap_or(defaults.reset);
    let levels = [("read_committed", true), ("read_uncommitted", false)];
    let read_committed = properties.choice("isolation.level", &levels)? == Some(true);
    let commits = properties.flag("enable.auto.commit", true)?;
    let interval = properties.millis("auto.commit.interval.ms", Duration::from_secs(5))?;
    Ok(ConsumerOptions {
        reset,
        max_wait: properties.millis("fetch.max.wait.ms", defaults.max_wait)?,
        min_bytes: properties.number("fetch.min.bytes", defaults.min_bytes)?,
        max_bytes: properties.number("fetch.max.bytes", defaults.max_bytes)?,
        max_partition_bytes: properties
            .number("max.partition.fetch.bytes", defaults.max_partition_bytes)?,
        session_timeout: properties.millis("session.timeout.ms", defaults.session_timeout)?,
        heartbeat_interval: properties
            .millis("heartbeat.interval.ms", defaults.heartbeat_interval)?,
        max_poll_interval: properties.millis("max.poll.interval.ms", defaults.max_poll_interval)?,
        auto_commit: commits.then_some(interval),
        read_committed,
        rack: properties.get("client.rack").unwrap_or_default().to_owned(),
        check_crcs: properties.flag("check.crcs", true)?,
    })
}
