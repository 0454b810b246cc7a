"""What two answers to one request differ in, after everything is left out that may differ between two brokers."""

import gzip
import re
import struct
import uuid
from typing import NamedTuple

from batches import EPOCH, FAR_FUTURE

# Of another run, another process, another directory or another place on the network.
VARIES = {
    "ThrottleTimeMs", "ClusterId", "Host", "Port", "LogDir", "TotalBytes", "UsableBytes", "PartitionSize", "LogAppendTimeMs",
    "FinalizedFeaturesEpoch", "LastTimestamp", "LastFetchTimestamp", "LastCaughtUpTimestamp",
}
# How far the metadata log has come is another thing in each product.
OF_THE_QUORUM = {"HighWatermark", "LogEndOffset", "LeaderEpoch"}
# Texts are compared as null, empty or text.
TEXTS = {"ErrorMessage", "AcknowledgeErrorMessage", "BatchIndexErrorMessage", "Documentation"}
# Entries of lists are compared by these fields, because their order has no meaning.
NAMES = ("Name", "TopicName", "Topic", "TopicId", "GroupId", "Key", "TransactionalId", "User", "ResourceType", "ResourceName",
         "PartitionIndex", "Partition", "PartitionId", "Index", "BrokerId", "NodeId", "ProducerId", "MemberId", "GroupInstanceId",
         "ApiKey", "EntityType", "EntityName", "Entity")
UUID_TEXT = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
ABSENT = "<absent>"
LOG_APPEND_TIME, GZIP = 8, 1
CONTROL = 0x20
# Producers' timestamps are older or newer.
OF_THE_RUN = EPOCH + 1_000_000, FAR_FUTURE


class Difference(NamedTuple):
    """One place in which two answers differ."""

    api: str
    version: int
    # Names of fields, without positions.
    path: str
    ours: object
    kafkas: object
    request: dict
    # Both values of each structure around the place, from the outermost inwards.
    around: tuple

    def kind(self):
        """Differences of one kind are reported together."""
        exact = self.path.endswith("Code")
        return self.api, self.path, shown(self.ours, exact), shown(self.kafkas, exact)

    def codes(self):
        """Both error codes; `None` for another field."""
        return (self.ours, self.kafkas) if self.path.endswith("ErrorCode") else None

    def may_change_state(self):
        """False for a text, for two rejections, and for an entry that names no partition."""
        if self.path.endswith("ErrorCode"):
            return not all(isinstance(code, int) and code > 0 for code in (self.ours, self.kafkas))
        if self.kafkas == ABSENT and isinstance(self.ours, dict):
            return any(topic.get("Partitions") != [] for topic in self.ours.get("Topics", [self.ours]))
        return self.path.rpartition(".")[2] not in TEXTS

    def name(self):
        """The names of the entries around the place."""
        return [named(one) for one, _ in self.around]


def shown(value, exact):
    if isinstance(value, bool) or value is None or value in ("", "<text>", ABSENT, "closed", "no answer", "<nil>"):
        return str(value)
    if isinstance(value, int) and not exact and value != -1:
        return "a number"
    if isinstance(value, (list, dict)):
        return f"{len(value)} entries" if isinstance(value, list) else "an answer"
    return str(value)[:60]


def plain(value, peer, name=None):
    """The answer with names in the place of this broker's own ids."""
    if isinstance(value, dict):
        of_quorum = "CurrentVoters" in value or "ReplicaId" in value
        return {key: plain(item, peer, key) for key, item in value.items()
                if key not in VARIES and not (of_quorum and key in OF_THE_QUORUM)}
    if isinstance(value, list):
        items = [plain(item, peer, name) for item in value]
        return merged(items) if name == "Responses" else items
    if isinstance(value, uuid.UUID):
        return "<nil>" if value.int == 0 else peer.named(value) or "<an id>"
    if isinstance(value, bytes):
        return "".join(batches(value)) if name == "Records" else value.hex()
    if name in TEXTS and value:
        return "<text>"
    if name in ("SessionId", "ProducerId") and isinstance(value, int) and value > 0:
        return "<given>"
    if name == "Timestamp" and OF_THE_RUN[0] < value < OF_THE_RUN[1]:
        return "<the time of an append>"
    if isinstance(value, str):
        for member, own in peer.members.items():
            value = value.replace(own, f"<member {member}>")
        return UUID_TEXT.sub("<uuid>", value)
    return value


def merged(topics):
    """Kafka's answer to a fetch names a topic once for each run of its partitions."""
    found = {}
    for topic in topics:
        if not isinstance(topic, dict) or "Partitions" not in topic:
            return topics
        entry = found.setdefault(named(topic), {**topic, "Partitions": []})
        entry["Partitions"] += topic["Partitions"]
    return list(found.values())


def batches(raw):
    """Whole record batches without the time at which a broker appended them, and without the work of its compressor.

    Kafka cuts the last one off at the size that was asked for, and clients do not look at such a part.
    """
    at = 0
    while len(raw) - at >= 61:
        size = 12 + struct.unpack(">i", raw[at + 8 : at + 12])[0]
        if at + size > len(raw):
            return
        batch = bytearray(raw[at : at + size])
        attributes = struct.unpack(">h", batch[21:23])[0]
        if attributes & LOG_APPEND_TIME:
            batch[17:21] = bytes(4)
            batch[35:43] = bytes(8)
        if attributes & CONTROL:
            batch[17:21] = bytes(4)
            batch[27:43] = bytes(16)
        if attributes & 7 == GZIP:
            batch[8:12] = batch[17:21] = bytes(4)
            batch[61:] = gzip.decompress(batch[61:])
        yield batch.hex() + " "
        at += size


def named(entry):
    def said(value):
        return str(sorted(value, key=repr) if isinstance(value, list) else value)

    return tuple((key, said(entry[key])) for key in NAMES if key in entry)


def by_name(entries):
    """The entries by their names; `None` if some have no name or share one."""
    if not all(isinstance(entry, dict) for entry in entries):
        return None
    found = {named(entry): entry for entry in entries}
    return found if len(found) == len(entries) and () not in found else None


def differences(ours, kafkas, path="", around=()):
    """Path, both values and what is around them for each place that differs."""
    if isinstance(ours, dict) and isinstance(kafkas, dict):
        around = (*around, (ours, kafkas))
        # Answers with different codes differ in the rest for that reason.
        if ours.get("ErrorCode") != kafkas.get("ErrorCode"):
            yield f"{path}.ErrorCode", ours.get("ErrorCode", ABSENT), kafkas.get("ErrorCode", ABSENT), around
            return
        for key in sorted(ours.keys() | kafkas.keys()):
            if key == "AcknowledgeErrorMessage" and ours["AcknowledgeErrorCode"] != kafkas["AcknowledgeErrorCode"]:
                continue
            yield from differences(ours.get(key, ABSENT), kafkas.get(key, ABSENT), f"{path}.{key}", around)
    elif isinstance(ours, list) and isinstance(kafkas, list):
        one, other = by_name(ours), by_name(kafkas)
        if one is None or other is None:
            one, other = sorted(ours, key=repr), sorted(kafkas, key=repr)
            if len(one) != len(other):
                yield path, one, other, around
            else:
                for a, b in zip(one, other):
                    yield from differences(a, b, path, around)
            return
        for key in sorted(one.keys() | other.keys()):
            yield from differences(one.get(key, ABSENT), other.get(key, ABSENT), path, around)
    elif ours != kafkas:
        yield path, ours, kafkas, around
