"""The differences that are meant, each with the words under which docs/DIFFERENCES.md gives its reason."""

import struct
from pathlib import Path

import allowed_coordinators
import batches
from compare import CONTROL, LOG_APPEND_TIME

DOCUMENT = Path(__file__).resolve().parents[3] / "docs/DIFFERENCES.md"

# Settings of the process under test, not of the product.
OF_THE_RUN = {
    "listeners", "advertised.listeners", "listener.security.protocol.map", "log.dir", "log.dirs", "controller.quorum.voters",
    "transaction.state.log.min.isr", "transaction.state.log.replication.factor", "remote.log.storage.system.enable",
    "remote.log.manager.task.interval.ms", "log.retention.check.interval.ms", "broker.id", "node.id",
}
# Kafka keeps these to itself, or shows them only once somebody has set them.
SHOWN_HERE_ONLY = {
    "controller.performance.always.log.threshold.ms", "controller.performance.sample.period.ms",
    "follower.replication.throttled.rate", "group.consumer.regex.refresh.interval.ms", "group.share.initialize.retry.interval.ms",
    "group.share.persister.class.name", "internal.metadata.delete.delay.millis", "internal.metadata.log.segment.bytes",
    "internal.metadata.max.batch.size.in.bytes", "leader.replication.throttled.rate", "log.initial.task.delay.ms",
    "log.remote.copy.lag.bytes", "log.remote.copy.lag.ms", "log.remote.storage.enable", "producer.id.expiration.check.interval.ms",
    "remote.log.index.file.cache.ttl.ms", "remote.log.manager.task.retry.backoff.max.ms",
    "remote.log.manager.task.retry.backoff.ms", "remote.log.manager.task.retry.jitter",
    "replica.alter.log.dirs.io.max.bytes.per.second", "server.max.startup.time.ms",
    "share.coordinator.cold.partition.snapshot.interval.ms", "share.coordinator.state.topic.prune.interval.ms",
    "unclean.leader.election.interval.ms", "unstable.api.versions.enable", "unstable.feature.versions.enable",
    "allow.everyone.if.no.acl.found", "super.users",
}
OF_KAFKA_4_4 = {
    "group.consumer.assignor.offload.enable", "group.share.assignor.offload.enable", "group.share.dlq.manager.class.name",
    "group.streams.acceptable.recovery.lag", "group.streams.assignor.offload.enable", "group.streams.assignors",
    "group.streams.max.warmup.replicas", "group.streams.min.task.offset.interval.ms", "group.streams.num.warmup.replicas",
    "group.streams.rack.aware.assignment.tags", "group.streams.task.offset.interval.ms",
    "group.streams.topology.description.plugin.class", "max.decompressed.message.bytes",
    "sasl.oauthbearer.allow.unverified.audience", "sasl.oauthbearer.allow.unverified.issuer",
}
# Keys of brokers that take their value from a key with a coarser unit.
OF_ANOTHER_UNIT = {"log.retention.ms", "log.retention.minutes", "log.roll.ms", "log.roll.jitter.ms", "log.flush.interval.ms"}
BROKER, BROKER_LOGGER = 4, 8
UNKNOWN, CORRUPT, TIMED_OUT, NOT_ENOUGH_REPLICAS, OUT_OF_ORDER, INVALID_RECORD = -1, 2, 7, 19, 45, 87
UNKNOWN_PARTITION = 3
UNSUPPORTED_MECHANISM, TOKEN_NOT_ALLOWED, NOT_FOUND, DUPLICATE, UNACCEPTABLE_CREDENTIAL = 33, 64, 91, 92, 93
MAGIC_AT, CODEC_AT, HEADER = 16, 22, 61
ADD_RAFT_VOTER = 80
TELEMETRY = (71, 72)
MAX_TIMESTAMP = -3


def configs(d):
    if d.api not in ("DescribeConfigs", "CreateTopics") or ".Configs" not in d.path:
        return None
    entries = [pair[0] for pair in d.around] + [side for side in (d.ours, d.kafkas) if isinstance(side, dict)]
    names = {entry["Name"] for entry in entries if "Name" in entry}
    kind = next((entry["ResourceType"] for entry in entries if "ResourceType" in entry), None)
    field = d.path.rpartition(".")[2]
    if d.kafkas == "<absent>" and field == "Configs" and names & {"remote.copy.lag.ms", "remote.copy.lag.bytes"}:
        return "`remote.copy.lag.ms` and `remote.copy.lag.bytes`"
    if d.kafkas == "<absent>" and field == "Configs" and any(name.startswith("errors.deadletterqueue.") for name in names):
        return "Kafka 4.3 lacks their `errors.deadletterqueue.` keys"
    if kind == BROKER_LOGGER and field in ("Configs", "Value"):
        return "Loggers have the names of Strandline's modules"
    if names & OF_THE_RUN and kind == BROKER:
        return "a setting of the run"
    if names & {"flush.messages", "log.flush.interval.messages"} and field in ("Value", "ConfigSource"):
        return "`log.flush.interval.messages`"
    if names & {"follower.fetch.last.tiered.offset.enable"} and field == "Value":
        return "`follower.fetch.last.tiered.offset.enable`"
    if names & {"min.insync.replicas"} and (field in ("ConfigSource", "Synonyms") or d.ours == "<absent>"):
        return "Kafka 4.3 writes it into the configuration of new clusters"
    if kind == BROKER and names & OF_ANOTHER_UNIT and field in ("Value", "Synonyms"):
        return "shows the value that counts"
    if kind == BROKER and d.kafkas == "<absent>" and field == "Configs":
        if any(name.startswith("strandline.") for name in names):
            return "the `strandline.` keys"
        if names & OF_KAFKA_4_4:
            return "The settings of Kafka 4.4 are accepted"
        if names & SHOWN_HERE_ONLY:
            return "keys that Kafka keeps to itself"
    return None


def versions(d):
    if d.api != "ApiVersions":
        return None
    if "Features" in d.path or d.path == ".ZkMigrationReady":
        return "Kafka's other features have one level each"
    if d.path == ".ApiKeys" and d.ours == "<absent>":
        return "does not advertise absent APIs"
    if d.path == ".ApiKeys" and d.kafkas == "<absent>" and d.ours["ApiKey"] in TELEMETRY:
        return "Client metrics need no reporter plug-in"
    if d.path == ".ApiKeys.MaxVersion" and d.around[-1][0]["ApiKey"] == ADD_RAFT_VOTER:
        return "version 1 of `AddRaftVoter`"
    return None


def unanswered(d):
    if d.path == "" and d.kafkas in ("closed", "no answer") and isinstance(d.ours, dict):
        if d.api == "AddPartitionsToTxn" and d.request.get("Transactions") == []:
            return "AddPartitionsToTxn without transactions"
        if d.api == "WriteTxnMarkers" and len(d.ours["Markers"]) > 1:
            if all(p["ErrorCode"] == UNKNOWN_PARTITION for t in d.ours["Markers"][-1]["Topics"] for p in t["Partitions"]):
                return "WriteTxnMarkers whose last marker has only unknown partitions"
        if d.api == "DescribeShareGroupOffsets" and [g["Topics"] for g in d.request["Groups"]] == [[{"TopicName": "one", "Partitions": [1]}]]:
            return "DescribeShareGroupOffsets beyond a topic's last partition"
        if d.api == "DescribeAcls" and d.request["PatternTypeFilter"] == 99:
            return "requests to which Kafka does not respond"
        if d.api == "AlterConfigs" and any(r["ResourceType"] == 0 for r in d.request["Resources"]):
            return "requests to which Kafka does not respond"
        if d.api == "Produce" and any(p["Records"] is None for t in d.request["TopicData"] for p in t["PartitionData"]):
            return "requests to which Kafka does not respond"
    return None


def nameless(d):
    """Kafka fails the whole request; our broker refuses the name."""
    if d.api == "DescribeTopicPartitions" and any(topic["Name"] == "" for topic in d.request["Topics"]):
        if all(topic["ErrorCode"] == UNKNOWN for topic in d.around[0][1]["Topics"]):
            return "a topic with an empty name in DescribeTopicPartitions"
    return None


def texts(d):
    """The answers that Kafka gives without a text; the codes are the same."""
    if d.api in ("Produce", "FindCoordinator") and d.path.endswith(".ErrorMessage") and d.ours == "<text>":
        if d.kafkas in (None, "") and d.around[-1][0]["ErrorCode"] != 0:
            return "text of an error of Produce or FindCoordinator"
    if d.api in ("ShareFetch", "ShareAcknowledge", "ShareGroupHeartbeat") and (d.ours, d.kafkas) == ("<text>", None):
        if d.around[-1][0][d.path.rpartition(".")[2].replace("Message", "Code")] == allowed_coordinators.INVALID_REQUEST:
            return "the text of a share member's `INVALID_REQUEST`"
    return None


def delete_horizon(d):
    def without(records):
        # Attributes and checksum of each batch, in hexadecimal.
        parts = [(b[:34] + b[46:], int(b[42:46] or "0", 16) & ~0x40) for b in records.split()]
        return parts

    if d.api == "Fetch" and d.path.endswith(".Records") and without(d.ours) == without(d.kafkas):
        return "delete horizon of a produced batch"
    return None


def aborted(d):
    """No transaction was aborted: Kafka says so by an empty list or by null, by how much was read."""
    if d.api == "Fetch" and d.path.endswith(".AbortedTransactions") and not d.ours and not d.kafkas:
        (ours, kafkas) = d.around[-1]
        if ours["ErrorCode"] == 0 and not ours["Records"] and not kafkas["Records"]:
            return "an empty list of aborted transactions"
    return None


def quorum(d):
    if d.api == "DescribeQuorum" and d.path.endswith(".CurrentVoters.ReplicaDirectoryId") and d.kafkas == "<nil>":
        return "shows directory ids of voters"
    return None


def produced(d):
    """The records that the request holds for the partition around the difference, and those of all its partitions."""
    (topic, _), (partition, _) = d.around[1:3]
    name = topic.get("Name", topic.get("TopicId"))
    asked = {(str(t.get("Name", t.get("TopicId"))), p["Index"]): p["Records"] for t in d.request["TopicData"] for p in t["PartitionData"]}
    return asked.get((name, partition["Index"]), b""), asked.values()


def refused_batches(d):
    if d.api != "Produce" or d.path != ".Responses.PartitionResponses.ErrorCode":
        return None
    records, of_all = produced(d)
    # Kafka fails the request for a batch with a magic that it cannot read; our broker fails the partition.
    if d.kafkas == CORRUPT and any(r and len(r) > MAGIC_AT and r[MAGIC_AT] > 2 for r in of_all):
        return "a batch of an unknown format or codec"
    if d.kafkas == UNKNOWN and any(r and len(r) > HEADER and r[CODEC_AT] & 7 > 4 for r in of_all):
        return "a batch of an unknown format or codec"
    if (d.ours, d.kafkas) == (TIMED_OUT, 0) and d.request["TimeoutMs"] < 1000:
        return "an append is committed by the flush, not by the append"
    if len(records or b"") < HEADER or records[MAGIC_AT] != 2:
        return None
    producer_id, epoch, sequence = struct.unpack(">qhi", records[43:57])
    if d.kafkas == 0 and producer_id >= 0 and sequence > 0 and d.ours in (OUT_OF_ORDER, NOT_ENOUGH_REPLICAS):
        return "an idempotent producer that the partition does not know"
    if d.kafkas == 0 and producer_id >= 0 and epoch < 0 and d.ours == INVALID_RECORD:
        return "a batch with a producer id and no epoch"
    deltas = batches.offset_deltas(records)
    if d.kafkas in (0, UNKNOWN) and d.ours == INVALID_RECORD and deltas != list(range(len(deltas))):
        return "records whose offsets do not follow each other"
    return None


def credentials(d):
    if d.api != "AlterUserScramCredentials" or d.path != ".Results.ErrorCode":
        return None
    changes = [c for c in d.request["Deletions"] + d.request["Upsertions"] if c["Name"] == d.around[1][0]["User"]]
    is_empty = any(change.get("SaltedPassword") == b"" for change in changes)
    if is_empty and d.codes() == (UNACCEPTABLE_CREDENTIAL, UNKNOWN):
        return "an empty salted password"
    if d.codes() == (0, DUPLICATE) and sorted(change["Mechanism"] for change in changes) == [1, 2]:
        return "One request may change both SCRAM mechanisms of a user"
    if (is_empty or len(changes) > 1) and set(d.codes()) <= {UNSUPPORTED_MECHANISM, NOT_FOUND, DUPLICATE, UNACCEPTABLE_CREDENTIAL}:
        return allowed_coordinators.TWO_ERRORS
    return None


def lost_credential(d):
    """Kafka's brokers lose a credential if its request also deletes the last other one of the mechanism."""
    if d.api != "AlterUserScramCredentials, then DescribeUserScramCredentials":
        return None
    ours, kafkas = ({(r["User"], c["Mechanism"], c["Iterations"]) for r in side["Results"] for c in r["CredentialInfos"]} for side in d.around[0])
    emptied = {deletion["Mechanism"] for deletion in d.request["Deletions"]} - {mechanism for _, mechanism, _ in kafkas}
    lost = {(new["Name"], new["Mechanism"], new["Iterations"]) for new in d.request["Upsertions"] if new["Mechanism"] in emptied}
    if kafkas < ours <= kafkas | lost:
        return "deletes the last other credential of its mechanism"
    return None


def token_owner(d):
    if d.api == "CreateDelegationToken" and d.request.get("OwnerPrincipalName") and not d.request["OwnerPrincipalType"]:
        if d.codes() == (TOKEN_NOT_ALLOWED, UNKNOWN) or (d.path, d.ours, d.kafkas) == (".PrincipalType", "User", ""):
            return "a token owner without a principal type"
    return None


def marker_timestamps(d):
    def stamped(batch):
        attributes = int(batch[42:46], 16)
        return f"{batch[:42]}{attributes | LOG_APPEND_TIME:04x}{batch[46:]}" if attributes & CONTROL else batch

    if d.api == "Fetch" and d.path.endswith(".Records") and [stamped(b) for b in d.ours.split()] == d.kafkas.split():
        return "the timestamp type of a marker"
    return None


def no_timestamps(d):
    if d.api == "ListOffsets" and d.path.endswith((".Offset", ".LeaderEpoch")) and d.ours == -1:
        (topic, _), (ours, kafkas) = d.around[1:3]
        asked = [p["Timestamp"] for t in d.request["Topics"] for p in t["Partitions"]
                 if (t["Name"], p["PartitionIndex"]) == (topic["Name"], ours["PartitionIndex"])]
        if asked == [MAX_TIMESTAMP] and kafkas["Timestamp"] == -1:
            return "a record without a timestamp"
    return None


RULES = [configs, versions, unanswered, nameless, texts, quorum, refused_batches, delete_horizon, aborted, credentials, lost_credential,
         token_owner, marker_timestamps, no_timestamps, *allowed_coordinators.RULES]
# Differences of two runs rather than of two brokers.
OF_RUNS = {"a setting of the run"}


def reason(difference):
    """The words of docs/DIFFERENCES.md for a difference; `None` if it is not meant."""
    for rule in RULES:
        words = rule(difference)
        if words:
            return words
    return None


def not_documented(named):
    """Reasons whose words are not in docs/DIFFERENCES.md."""
    text = " ".join(DOCUMENT.read_text().split())
    return [words for words in named if words not in OF_RUNS and words not in text]
