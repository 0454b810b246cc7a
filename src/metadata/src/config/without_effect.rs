//! Kafka's keys that are accepted here and change nothing, with the reason. `docs/CONFIG.md` is made from this.

/// Each entry: a key, or the common beginning of several keys (it ends in a dot), and the reason why it has no effect.
const REASONS: &[(&str, &str)] = &[
    (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "a transaction is aborted at its timeout, not by a periodic check",
    ),
    ("transaction.state.log.load.buffer.size", LOADING),
    (
        "transaction.two.phase.commit.enable",
        "two-phase commit is not finished in Kafka either (KIP-939)",
    ),
    ("share.coordinator.append.linger.ms", LINGER),
    ("share.coordinator.cached.buffer.max.bytes", NO_BUFFER),
    ("share.coordinator.threads", COORDINATOR_THREADS),
    (
        "share.coordinator.cold.partition.snapshot.interval.ms",
        "the share state topic is compacted",
    ),
    ("share.coordinator.load.buffer.size", LOADING),
    (
        "share.coordinator.state.topic.compression.codec",
        "the share state topic is not compressed",
    ),
    ("share.fetch.purgatory.", PURGATORY),
    ("group.share.persister.class.name", PLUGINS),
    ("group.share.dlq.manager.class.name", PLUGINS),
    ("group.streams.topology.description.plugin.class", PLUGINS),
    ("group.consumer.assignor.offload.enable", OFFLOAD),
    ("group.share.assignor.offload.enable", OFFLOAD),
    ("group.streams.assignor.offload.enable", OFFLOAD),
    ("group.streams.acceptable.recovery.lag", WARM_UP),
    ("group.streams.num.warmup.replicas", WARM_UP),
    ("group.streams.task.offset.interval.ms", WARM_UP),
    (
        "group.streams.rack.aware.assignment.tags",
        "the sticky assignor ignores the tags of clients",
    ),
    (
        "sasl.oauthbearer.allow.unverified.issuer",
        "the issuer of a token is checked only if sasl.oauthbearer.expected.issuer is set",
    ),
    ("group.coordinator.append.linger.ms", LINGER),
    ("group.coordinator.background.threads", COORDINATOR_THREADS),
    ("group.coordinator.cached.buffer.max.bytes", NO_BUFFER),
    ("group.coordinator.threads", COORDINATOR_THREADS),
    ("sasl.kerberos.", "Kerberos is not supported"),
    (
        "sasl.oauthbearer.assertion.",
        "a client uses a client id and secret, or a token file",
    ),
    ("sasl.oauthbearer.jwt.retriever.class", PLUGINS),
    (
        "sasl.oauthbearer.scope.claim.name",
        "the scope of a token is not checked",
    ),
    ("sasl.login.callback.handler.class", PLUGINS),
    ("sasl.login.class", PLUGINS),
    (
        "sasl.login.retry.",
        "a failed token request fails its connection, and the next connection sends a new one",
    ),
    (
        "sasl.login.",
        "token requests have fixed timeouts; a token is refreshed at 80 % of its lifetime",
    ),
    ("sasl.client.callback.handler.class", PLUGINS),
    ("ssl.keymanager.algorithm", JAVA_TLS),
    ("ssl.trustmanager.algorithm", JAVA_TLS),
    ("ssl.protocol", "ssl.enabled.protocols applies"),
    ("ssl.provider", JAVA_TLS),
    ("ssl.secure.random.implementation", JAVA_TLS),
    (
        "ssl.keystore.type",
        "the type is detected from the file's contents",
    ),
    (
        "ssl.truststore.type",
        "the type is detected from the file's contents",
    ),
    (
        "early.start.listeners",
        "controller listeners always open first, and the others when the broker has registered",
    ),
    (
        "log.cleaner.io.buffer.load.factor",
        "the log cleaner's offset map has a load factor of 0.9",
    ),
    (
        "log.cleaner.io.buffer.size",
        "the log cleaner reads and writes blocks of its own size",
    ),
    ("log.preallocate", "segments grow as they are written"),
    (
        "log.dir.failure.timeout.ms",
        "a failed directory is reported at once",
    ),
    (
        "log.flush.offset.checkpoint.interval.ms",
        "checkpoints are written every five seconds",
    ),
    (
        "log.flush.start.offset.checkpoint.interval.ms",
        "checkpoints are written every five seconds",
    ),
    (
        "log.initial.task.delay.ms",
        "each task first runs after its own interval",
    ),
    (
        "log.segment.delete.delay.ms",
        "files are removed or recycled at once; readers keep what they have open",
    ),
    (
        "num.replica.fetchers",
        "there is one fetcher for each source broker, with an incremental fetch session",
    ),
    (
        "num.replica.alter.log.dirs.threads",
        "moves share the blocking threads",
    ),
    ("background.threads", "there is no such pool"),
    (
        "queued.max.requests",
        "each connection has a short queue of its own; queued.max.request.bytes limits all of them",
    ),
    ("fetch.purgatory.", PURGATORY),
    ("producer.purgatory.", PURGATORY),
    ("delete.records.purgatory.", PURGATORY),
    (
        "replica.fetch.backoff.ms",
        "a partition whose fetch has failed is fetched again after 50 ms",
    ),
    (
        "replica.high.watermark.checkpoint.interval.ms",
        "checkpoints are written every five seconds",
    ),
    (
        "replica.socket.receive.buffer.bytes",
        "the operating system sizes the buffers of outgoing connections",
    ),
    ("replica.socket.", PEER_TIMEOUTS),
    ("request.timeout.ms", PEER_TIMEOUTS),
    ("socket.connection.setup.", PEER_TIMEOUTS),
    (
        "replication.quota.",
        "throttles have a window of one second",
    ),
    (
        "alter.log.dirs.replication.quota.",
        "throttles have a window of one second",
    ),
    ("client.quota.callback.class", PLUGINS),
    ("kafka.metrics.", METRICS),
    ("metric.reporters", METRICS),
    ("metrics.", METRICS),
    ("controller.performance.", METRICS),
    (
        "controller.socket.timeout.ms",
        "quorum connections have their own timeouts",
    ),
    (
        "controlled.shutdown.enable",
        "a broker that stops always hands over what it leads",
    ),
    (
        "initial.broker.registration.timeout.ms",
        "a broker waits for its controllers without a timeout",
    ),
    ("internal.metadata.", RAFT),
    ("metadata.log.max.", RAFT),
    ("metadata.log.segment.", RAFT),
    ("metadata.max.", RAFT),
    ("offsets.load.buffer.size", LOADING),
    (
        "unclean.leader.election.interval.ms",
        "there is no periodic election: after enabling unclean elections, run kafka-leader-election for the partitions that have no leader",
    ),
    ("unstable.", "nothing unstable is offered"),
    (
        "server.max.startup.time.ms",
        "the start has no overall timeout",
    ),
    ("compression.gzip.level", LEVELS),
    ("compression.lz4.level", LEVELS),
    ("compression.zstd.level", LEVELS),
    ("controller.quorum.append.linger.ms", RAFT),
    (
        "controller.quorum.auto.join.enable",
        "a controller is added by kafka-metadata-quorum",
    ),
    ("controller.quorum.election.backoff.max.ms", RAFT),
    ("controller.quorum.election.timeout.ms", RAFT),
    ("controller.quorum.fetch.max.bytes", RAFT),
    ("controller.quorum.fetch.snapshot.max.bytes", RAFT),
    ("controller.quorum.fetch.timeout.ms", RAFT),
    ("controller.quorum.request.timeout.ms", RAFT),
    ("controller.quorum.retry.backoff.ms", RAFT),
    (
        "offsets.commit.timeout.ms",
        "an offset commit waits for replication, or for the client's own timeout",
    ),
    (
        "offsets.topic.compression.codec",
        "the offsets topic is not compressed",
    ),
    (
        "producer.id.expiration.check.interval.ms",
        "checked together with retention",
    ),
    (
        "remote.log.index.file.cache.",
        "indexes are cached in a share of strandline.remote.cache.memory.bytes",
    ),
    (
        "remote.log.manager.copy.quota.",
        "the remote copy quota has a window of one second",
    ),
    (
        "remote.log.manager.fetch.quota.",
        "the remote fetch quota has a window of one second",
    ),
    (
        "remote.log.manager.expiration.thread.pool.size",
        COLD_THREADS,
    ),
    ("remote.log.manager.follower.thread.pool.size", COLD_THREADS),
    ("remote.log.manager.thread.pool.size", COLD_THREADS),
    (
        "remote.log.reader.max.pending.tasks",
        "a remote read waits for its turn, and is never rejected",
    ),
    ("remote.log.reader.", COLD_THREADS),
    (
        "remote.log.manager.task.retry.jitter",
        "the jitter is always 20 %",
    ),
    ("remote.log.metadata.", BUILT_IN),
    ("remote.log.storage.manager.", BUILT_IN),
];
const BUILT_IN: &str = "tiered storage is built in (strandline.remote.*)";
const COORDINATOR_THREADS: &str = "coordinators are tasks on the broker's shared threads";
const OFFLOAD: &str = "a coordinator computes its assignments itself";
const WARM_UP: &str = "the sticky assignor creates no warm-up tasks";
const LINGER: &str =
    "a coordinator appends at once, and gathers records only while earlier appends are in flight";
const NO_BUFFER: &str = "a coordinator keeps no buffer between its appends";
const LOADING: &str = "a coordinator reads its partition in pieces of 1 MiB";
const PEER_TIMEOUTS: &str = "inter-broker connections have their own timeouts";
const JAVA_TLS: &str = "a setting of Java's own TLS";
const PURGATORY: &str = "a delayed request is removed when it completes, so nothing needs purging";
const LEVELS: &str = "where a topic recompresses, its codec's usual level is taken";
const PLUGINS: &str = "Java plug-ins are not supported";
const METRICS: &str = "metrics are served for Prometheus (strandline.http.listener)";
const RAFT: &str = "the quorum's Raft has its own timeouts and sizes";
const COLD_THREADS: &str = "tiered storage has its own threads, one for each CPU";

/// Why a broker's key has no effect; `None` where it has one.
pub fn reason_without_effect(key: &str) -> Option<&'static str> {
    let meant = |named: &str| {
        if named.ends_with('.') {
            key.starts_with(named)
        } else {
            key == named
        }
    };
    let mut all = REASONS.iter();
    all.find(|(named, _)| meant(named))
        .map(|(_, reason)| *reason)
}

/// Why a dynamic value of a key has no effect, although the properties file's value has one.
pub fn reason_without_dynamic_effect(key: &str) -> Option<&'static str> {
    let read_once = ["config.providers", "num.io.threads", "num.network.threads"];
    read_once
        .contains(&key)
        .then_some("only the value in the properties file counts")
}
