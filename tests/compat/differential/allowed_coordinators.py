"""The rules of allowed.py for groups, share state and transactions."""

from compare import ABSENT
from generate import TOPICS

UNKNOWN, UNKNOWN_PARTITION, METADATA_TOO_LARGE, ILLEGAL_GENERATION, INVALID_GROUP_ID, UNKNOWN_MEMBER = -1, 3, 12, 22, 24, 25
INVALID_REQUEST, INVALID_PRODUCER_EPOCH, INVALID_ID_MAPPING, NOT_ATTEMPTED, NO_OFFSET, UNKNOWN_TOPIC_ID = 42, 47, 49, 55, 78, 100
MESSAGE_TOO_LARGE, STALE_MEMBER_EPOCH, INVALID_RECORD_STATE, FENCED_STATE_EPOCH = 10, 113, 121, 124
TWO_ERRORS = "If a request has two errors"
EMPTY_ID = "an empty share group id"
REPLACED_STATE = "Only an initialization with a start offset and a higher state epoch replaces share state"
BAD_PARTITIONS = "a negative partition, or a topic without partitions, in AlterShareGroupOffsets or DescribeShareGroupOffsets"


def requested(d, topic_key, partition_key):
    """The request's entry for the partition around the difference."""
    (topic, _), (partition, _) = d.around[1:3]
    topics = (t for t in d.request["Topics"] if str(t[topic_key]) == topic[topic_key])
    return next((p for t in topics for p in t["Partitions"] if p[partition_key] == partition[partition_key]), {})


def transactions(d):
    if d.api == "AddPartitionsToTxn" and d.version >= 4 and len(d.around) > 1:
        ours, kafkas = d.around[1]
        codes = {p["PartitionErrorCode"] for t in kafkas["TopicResults"] for p in t["ResultsByPartition"]}
        verifies = any(t.get("VerifyOnly") for t in d.request["Transactions"] if t["TransactionalId"] == ours["TransactionalId"])
        if d.kafkas == ABSENT and d.ours.get("ResultsByPartition") == [] and (verifies or UNKNOWN_PARTITION in codes):
            return "repeats a topic without partitions"
        has_bad_id = d.ours == INVALID_REQUEST and not ours["TransactionalId"] or d.ours == INVALID_ID_MAPPING and verifies
        if has_bad_id and d.kafkas in (UNKNOWN_PARTITION, NOT_ATTEMPTED):
            return TWO_ERRORS
    if d.api == "WriteTxnMarkers" and d.codes() == (INVALID_PRODUCER_EPOCH, UNKNOWN) and d.request["Markers"][0]["ProducerEpoch"] < 0:
        return "a marker with a negative producer epoch"
    if d.api == "WriteTxnMarkers" and d.codes() == (0, MESSAGE_TOO_LARGE):
        return "a marker above `max.message.bytes`"
    return None


def empty_ownership(d):
    if d.api == "ConsumerGroupHeartbeat" and d.path == ".ErrorCode" and d.kafkas == INVALID_REQUEST and d.request["MemberEpoch"] == 0:
        owned = d.request["TopicPartitions"]
        if owned and not any(topic["Partitions"] for topic in owned):
            return "a joining consumer that owns only topics without partitions"
    return None


def committed_offsets(d):
    if d.api == "OffsetCommit" and d.codes() in ((STALE_MEMBER_EPOCH, METADATA_TOO_LARGE), (ILLEGAL_GENERATION, METADATA_TOO_LARGE)):
        return TWO_ERRORS
    if d.api == "OffsetFetch" and d.version >= 9 and d.path == ".Groups.ErrorCode":
        group = next(g for g in d.request["Groups"] if g["GroupId"] == d.around[1][0]["GroupId"])
        if d.codes() == (0, UNKNOWN_MEMBER) and group["MemberId"] == "" and group["MemberEpoch"] < 0:
            return "OffsetFetch with an empty member id and no epoch"
        if d.codes() == (UNKNOWN_MEMBER, UNKNOWN) and group["MemberId"] is None and group["MemberEpoch"] >= 0:
            return "OffsetFetch with an epoch and a null member id"
    return None


def first_assignment(d):
    """Kafka assigns a new share partition one heartbeat, and so one epoch, later."""
    if d.api != "ShareGroupHeartbeat" or d.request["MemberEpoch"] != 0 or d.path not in (".MemberEpoch", ".Assignment.TopicPartitions"):
        return None
    ours, kafkas = ({t["TopicId"] for t in (side["Assignment"] or {}).get("TopicPartitions", [])} for side in d.around[0])
    if ours > kafkas and (d.path != ".MemberEpoch" or d.ours == d.kafkas + 1):
        return "A share member's first heartbeat waits for the partitions' state"
    return None


def is_needless_error(d, entry, result):
    """Whether Kafka's result has an acknowledgement error, although the request acknowledges nothing there."""
    topic_id = entry.get("TopicId") or d.around[1][1]["TopicId"]
    acknowledged = {(str(t["TopicId"]), p["PartitionIndex"])
                    for t in d.request["Topics"] for p in t["Partitions"] if p["AcknowledgementBatches"]}
    is_unknown = result.get("AcknowledgeErrorCode") in (UNKNOWN_PARTITION, UNKNOWN_TOPIC_ID)
    return is_unknown and (topic_id, result["PartitionIndex"]) not in acknowledged


def share_sessions(d):
    if d.api not in ("ShareFetch", "ShareAcknowledge"):
        return None
    if d.path == ".ErrorCode" and d.ours == INVALID_REQUEST and d.request["GroupId"] == "":
        return EMPTY_ID
    if d.path == ".ErrorCode" and d.kafkas == UNKNOWN and d.request.get("ShareAcquireMode", 0) not in (0, 1):
        return "ShareFetch with an unknown acquire mode"
    if d.api == "ShareFetch" and d.path == ".ErrorCode" and d.codes() == (0, UNKNOWN):
        errors = {p["ErrorCode"] for t in d.around[0][0]["Responses"] for p in t["Partitions"]}
        may_be_unknown = any(topic["TopicId"].topic not in TOPICS for topic in d.request["Topics"])
        if UNKNOWN_TOPIC_ID in errors or may_be_unknown and d.request["MaxRecords"] <= 0:
            return "ShareFetch with an unknown topic id"
    return None


def share_partitions(d):
    if d.api not in ("ShareFetch", "ShareAcknowledge"):
        return None
    if d.path in (".Responses", ".Responses.Partitions") and ABSENT in (d.ours, d.kafkas):
        entry = d.kafkas if d.ours == ABSENT else d.ours
        partitions = entry.get("Partitions", [entry])
        if d.ours == ABSENT and all(is_needless_error(d, entry, p) for p in partitions):
            return "an unknown partition without acknowledgements in ShareFetch"
        if any(p.get("AcknowledgeErrorCode") or p.get("AcquiredRecords") for p in partitions):
            return None
        errors = {p["ErrorCode"] for p in partitions}
        if d.kafkas == ABSENT and errors == {0}:
            return "can list a requested partition that has neither records nor an error"
        if d.kafkas == ABSENT and errors <= {0, NO_OFFSET} and d.request["MaxWaitMs"] <= 1:
            return "ShareFetch of a partition without share state"
        if d.ours == ABSENT and d.api == "ShareFetch" and d.request["MaxRecords"] <= 0 and 0 not in errors:
            return "ShareFetch for no records"
    if d.api == "ShareFetch" and d.path == ".Responses.Partitions.ErrorCode":
        # A broker reports no error if the wait ends before it has read the state.
        if d.codes() == (NO_OFFSET, UNKNOWN) or d.codes() in ((0, UNKNOWN), (NO_OFFSET, 0)) and d.request["MaxWaitMs"] <= 1:
            return "ShareFetch of a partition without share state"
        if d.ours == 0 and d.kafkas in (UNKNOWN, UNKNOWN_PARTITION, UNKNOWN_TOPIC_ID) and d.request["MaxRecords"] <= 0:
            return "ShareFetch for no records"
    if d.path == ".Responses.Partitions." + ("AcknowledgeErrorCode" if d.api == "ShareFetch" else "ErrorCode"):
        if d.ours == 0 and is_needless_error(d, d.around[1][1], d.around[2][1]):
            return "an unknown partition without acknowledgements in ShareFetch"
        if d.codes() == (INVALID_RECORD_STATE, UNKNOWN_PARTITION):
            return "an acknowledgement for a partition that the group has not fetched"
        if d.codes() in ((UNKNOWN_PARTITION, INVALID_REQUEST), (INVALID_REQUEST, UNKNOWN_PARTITION)):
            return TWO_ERRORS
    return None


def share_resets(d):
    if d.api == "AlterShareGroupOffsets":
        if (d.path == ".ErrorCode" and d.codes() == (0, UNKNOWN)
                and any(min((p["PartitionIndex"] for p in t["Partitions"]), default=-1) < 0 for t in d.request["Topics"])):
            return BAD_PARTITIONS
        if (d.path == ".Responses.Partitions.ErrorCode" and d.codes() == (INVALID_REQUEST, 0)
                and requested(d, "TopicName", "PartitionIndex")["StartOffset"] < 0):
            return "AlterShareGroupOffsets with a negative offset"
    if d.api == "AlterShareGroupOffsets, then ShareGroupDescribe" and d.path == ".Groups.GroupEpoch" and d.ours - d.kafkas in (1, 2):
        return "A reset that adds partitions to a share group raises the group epoch"
    if (d.api == "AlterShareGroupOffsets without a success, then ListGroups" and d.path == ".Groups" and d.ours == ABSENT
            and (d.kafkas["GroupId"], d.kafkas["GroupState"]) == (d.request["GroupId"], "Empty")):
        return "or reset is rejected entirely does not exist"
    return None


def share_offsets(d):
    if d.api == "DescribeShareGroupOffsets" and d.path == ".Groups.ErrorCode":
        group = next(g for g in d.request["Groups"] if g["GroupId"] == d.around[1][0]["GroupId"])
        if d.ours == INVALID_GROUP_ID and group["GroupId"] == "":
            return EMPTY_ID
        if d.codes() == (0, UNKNOWN) and any(min(t["Partitions"], default=-1) < 0 for t in group["Topics"] or []):
            return BAD_PARTITIONS
    if (d.api == "DeleteShareGroupOffsets" and d.path == ".Responses" and d.around[0][1]["Responses"] == []
            and all(topic["ErrorCode"] == UNKNOWN_PARTITION for topic in d.around[0][0]["Responses"])):
        return "DeleteShareGroupOffsets for a group that never had offsets"
    return None


def share_state(d):
    if "ShareGroupState" not in d.api:
        return None
    if d.path == ".Results" and d.around[0][1]["Results"] == []:
        codes = {p["ErrorCode"] for t in d.around[0][0]["Results"] for p in t["Partitions"]}
        if d.request["GroupId"] == "" and codes == {INVALID_REQUEST}:
            return EMPTY_ID
        if any(not topic["Partitions"] for topic in d.request["Topics"]):
            return "a share state request that has a topic without partitions"
    if d.codes() == (FENCED_STATE_EPOCH, 0):
        epoch = requested(d, "TopicId", "Partition").get("StateEpoch")
        if d.api == "InitializeShareGroupState" and epoch == -1:
            return REPLACED_STATE
        if d.api == "WriteShareGroupState" and epoch >= 0:
            return "A write of share state with another state epoch is fenced"
    if (d.api == "InitializeShareGroupState" and d.codes() == (0, FENCED_STATE_EPOCH)
            and requested(d, "TopicId", "Partition")["StartOffset"] < 0):
        return "An initialization without an offset, or with the same epoch, succeeds and keeps the state"
    if d.request["GroupId"] == "initialized-twice" and (d.path, d.ours, d.kafkas) == (".Results.Partitions.StartOffset", 5, 1):
        return REPLACED_STATE
    return None


RULES = [transactions, empty_ownership, committed_offsets, first_assignment, share_sessions, share_partitions,
         share_resets, share_offsets, share_state]
