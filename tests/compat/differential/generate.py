"""Random valid requests. Fields are filled by their names from small pools, so that requests meet the topics and groups
that are there, and the edges of what a field may say."""

import batches
import compare
from peer import MemberId, TopicId

TOPICS = ["one", "three", "stamped", "compact", "tiny"]
# Created, changed and deleted while a run goes on.
SPARE = ["spare-0", "spare-1", "spare-2"]
ABSENT = ["absent", "bad name", "", "."]
WORDS = ["", "x", "name"]
CONFIGS = {
    "retention.ms": ["-1", "9000000000000", "abc", "-2", ""],
    "cleanup.policy": ["delete", "compact", "compact,delete", "shred"],
    "max.message.bytes": ["1000000", "-1", "0"],
    "min.insync.replicas": ["1", "0", "2"],
    "segment.bytes": ["1048576", "5"],
    "message.timestamp.type": ["CreateTime", "LogAppendTime", "x"],
    "compression.type": ["producer", "gzip", "brotli"],
    "leader.replication.throttled.replicas": ["*", "0:1", "x", ""],
    "follower.replication.throttled.replicas": ["*", "0:1,1:1", "0-1"],
    "no.such.key": ["1"],
}

GROUP_CONFIGS = {
    "consumer.session.timeout.ms": ["45000", "50000", "1", "abc"],
    "consumer.heartbeat.interval.ms": ["5000", "6000", "0"],
    "share.auto.offset.reset": ["earliest", "latest", "x"],
    "no.such.key": ["1"],
}
METRICS_CONFIGS = {
    "interval.ms": ["5000", "1", "x"],
    "match": ["client_id=x", "bad", ""],
    "metrics": ["*", "a,b", ""],
    "no.such.key": ["1"],
}
TOPIC, METRICS, GROUP = 2, 16, 32
CONFIGS_OF = {TOPIC: CONFIGS, METRICS: METRICS_CONFIGS, GROUP: GROUP_CONFIGS}

# Have an answer for what a request names twice. No client names a thing twice in the other requests.
SAY_TWICE = {"CreateTopics", "CreatePartitions", "DeleteTopics"}


def once(value):
    """Leaves out what a list of the request has named before."""
    for name, item in value.items():
        if not isinstance(item, list):
            continue
        seen, kept = set(), []
        for entry in item:
            said = str(compare.named(entry) if isinstance(entry, dict) else entry)
            if said not in seen or said == "()":
                kept.append(entry)
            seen.add(said)
            if isinstance(entry, dict):
                once(entry)
        value[name] = kept


class Generator:
    def __init__(self, random):
        self.random = random
        self.group = "group-0"
        self.members = 0

    def topic(self):
        pool = self.random.choices([TOPICS, SPARE, ABSENT], [8, 3, 1])[0]
        return self.random.choice(pool)

    def all_groups(self):
        return [self.group, f"{self.group}-share", f"{self.group}-any", ""]

    def groups(self):
        """Share groups have an id of their own, because they reject the other requests. All types meet in a third group."""
        if "ShareGroupState" in self.api:
            # Each group coordinator chooses its own state epochs, so these requests avoid its groups.
            return self.random.choices([f"{self.group}-state", ""], [14, 1])[0]
        if self.api in ("DeleteGroups", "DescribeGroups"):
            return self.random.choices(self.all_groups(), [9, 3, 2, 1])[0]
        return self.random.choices(self.all_groups(), [0, 12, 2, 1] if "Share" in self.api else [12, 0, 2, 1])[0]

    def member(self):
        known = [MemberId(f"m{n}") for n in range(max(0, self.members - 2), self.members)]
        return self.random.choice([*known, *known, "", "stranger"])

    def request(self, messages, name, key, version):
        self.api = name
        value = self.fields(messages[key, "request"].fields, version)
        fix = getattr(self, f"fix_{name}", None)
        if fix:
            fix(value, version)
        if name not in SAY_TWICE or self.random.random() < 0.9:
            once(value)
        return value

    def fields(self, fields, version):
        value = {}
        for field in fields:
            if version in field.versions and version not in field.tagged:
                value[field.name] = self.field(field, version)
        return value

    def field(self, field, version):
        nullable = version in field.nullable
        if field.array:
            if nullable and self.random.random() < 0.2:
                return None
            count = self.random.choices([0, 1, 2, 3], [1, 8, 3, 1])[0]
            return [self.one(field, version) for _ in range(count)]
        if nullable and field.kind != "records" and self.random.random() < 0.25:
            return None
        return self.one(field, version)

    def one(self, field, version):
        pick = self.random.choice
        if field.fields is not None:
            return self.fields(field.fields, version)
        name = field.name
        if field.kind == "uuid":
            return TopicId(self.random.choices([pick(TOPICS), pick(SPARE), "absent"], [8, 3, 1])[0])
        if field.kind == "bool":
            return pick([False, True])
        if field.kind == "string":
            return self.string(field, name)
        if field.kind == "bytes":
            return pick([b"", b"\0\1", b"bytes"])
        if field.kind == "records":
            return batches.random_batch(self.random)
        return self.number(field, name)

    def string(self, field, name):
        pick = self.random.choice
        if field.entity == "topicName" or name in ("Topic", "TopicName"):
            return self.topic()
        if field.entity == "groupId" or name in ("GroupId", "Groups", "GroupsNames", "Key", "CoordinatorKeys"):
            return self.groups()
        pools = {
            "MemberId": lambda: self.member(),
            "GroupInstanceId": lambda: pick(["instance-1", "instance-2"]),
            "CommittedMetadata": lambda: pick(["", "metadata", "m" * 5000]),
            "ResourceName": lambda: pick([self.topic(), self.topic(), "1", "2", "", "x"]),
            "ConfigurationKeys": lambda: pick(list(pick(list(CONFIGS_OF.values())))),
            "StatesFilter": lambda: pick(["Stable", "Empty", "empty", "x"]),
            "TypesFilter": lambda: pick(["classic", "Classic", "consumer", "x"]),
            "EntityType": lambda: pick(["user", "client-id", "ip", "user", "client-id", "x", ""]),
            "EntityName": lambda: pick(["u1", "c1", "10.0.0.1", ""]),
            "Match": lambda: pick(["u1", "c1", "10.0.0.1"]),
            "ClientSoftwareName": lambda: pick(["name", "", "-x"]),
            "ClientSoftwareVersion": lambda: pick(["1.0", "", "1 0"]),
            "ProtocolType": lambda: pick(["consumer", "consumer", "connect", ""]),
            "ProtocolName": lambda: pick(["range", "range", "roundrobin"]),
        }
        if name in pools:
            return pools[name]()
        return pick(WORDS)

    def number(self, field, name):
        pick = self.random.choice
        if "Timeout" in name or name == "MaxWaitMs":
            return pick([0, 1, 100, 1000])
        if "Partition" in name and name not in ("NumPartitions", "ResponsePartitionLimit", "PartitionMaxBytes"):
            return pick([0, 0, 0, 0, 1, 2, 3, -1])
        pools = {
            "Timestamp": [-1, -2, -3, -4, -5, -6, -7, 0, batches.EPOCH, batches.EPOCH + 3, batches.FAR_FUTURE],
            "IsolationLevel": [0, 1],
            "CurrentLeaderEpoch": [-1, -1, -1, 0, 1],
            "LeaderEpoch": [-1, 0, 0, 1, 5],
            "CommittedLeaderEpoch": [-1, 0, 3],
            "CommittedOffset": [0, 1, 50, -1],
            "GenerationId": [-1, 0, 1, 1, 2],
            "GenerationIdOrMemberEpoch": [-1, -1, 0, 1, 1, 2],
            "RetentionTimeMs": [-1, 1_000_000],
            "ReplicaId": [-1],
            "Acks": [-1, -1, -1, 1, 2],
            "ResourceType": [2, 2, 2, 4, 8, 16, 32, 0, 1, 3],
            "ResourceTypes": [2, 4, 8, 16, 32, 0, 3],
            "KeyType": [0, 0, 0, 0, 2, 5],
            "EndpointType": [1, 1, 1, 2, 3, 0],
            "ElectionType": [0, 1],
            "ConfigOperation": [0, 0, 1, 2, 3],
            "NumPartitions": [1, 2, -1, 0],
            "ReplicationFactor": [1, -1, 0, 2],
            "Count": [1, 2, 3, 4, 0],
            "BrokerIds": [1, 1, 1, 2],
            "Replicas": [1, 1, 1, 2],
            "FetchOffset": [0, 0, 1, 2, 5, 1000, -1],
            "Offset": [0, 0, 1, -1, 1000, -2],
            "MinBytes": [0],
            "MaxBytes": [1 << 20, 1 << 20, 100, 1],
            "PartitionMaxBytes": [1 << 20, 1 << 20, 100, 1],
            "LastFetchedEpoch": [-1, -1, 0, 1],
            "LogStartOffset": [-1],
            "SessionId": [0, 0, 0, 99],
            "SessionEpoch": [-1, -1, -1, 0, 3],
            "ResponsePartitionLimit": [2000, 1, 2, 0, -1],
            "SessionTimeoutMs": [30_000],
            "MatchType": [0, 1, 2, 3],
            "TransactionVersion": [0, 1, 2],
            "Mechanism": [1, 1, 2, 0],
            "Iterations": [4096, 4096, 16384, 4095, 16385],
            "Port": [0, 9092],
        }
        if name in pools:
            return pick(pools[name])
        return pick([0, 1, -1])

    # What pools of single fields cannot say.

    def fix_Produce(self, value, version):
        value["TransactionalId"] = None
        value["TimeoutMs"] = self.random.choice([0, 30_000])

    def fix_InitProducerId(self, value, version):
        value["TransactionalId"] = None
        if version >= 3:
            value["ProducerId"], value["ProducerEpoch"] = self.random.choice([(-1, -1), (-1, -1), (5, 0), (-1, 3)])

    def fix_AddPartitionsToTxn(self, value, version):
        # A request names each transactional id once. ASKED_ONCE has the empty list.
        if "Transactions" in value:
            by_id = {entry["TransactionalId"]: entry for entry in value["Transactions"]}
            value["Transactions"] = list(by_id.values()) or [{"TransactionalId": "x", "Topics": [{"Name": "one", "Partitions": [0]}]}]

    def fix_WriteTxnMarkers(self, value, version):
        # ASKED_ONCE has the requests with two markers, with negative numbers, and for the topic with LogAppendTime.
        value["Markers"] = value["Markers"][:1]
        for marker in value["Markers"]:
            marker.update(ProducerId=self.random.choice([0, 1]), ProducerEpoch=self.random.choice([0, 1, 2]))
            marker["Topics"] = [topic for topic in marker["Topics"] if topic["Name"] != "stamped"]

    def fix_ConsumerGroupHeartbeat(self, value, version):
        # No member may be fenced by a timer within its episode.
        value["RebalanceTimeoutMs"] = self.random.choice([300_000, 300_000, 300_000, -1])
        if self.random.random() < 0.8:
            value["ServerAssignor"] = self.random.choice([None, "uniform", "range"])
            value["TopicPartitions"] = []
            value["InstanceId"] = value["RackId"] = value["SubscribedTopicRegex"] = None

    def fix_DescribeShareGroupOffsets(self, value, version):
        # Kafka retries a partition beyond the topic's last for over 20 seconds. ASKED_ONCE has such a request.
        for group in value["Groups"]:
            for topic in group["Topics"] or []:
                topic["Partitions"] = [min(index, 2 if topic["TopicName"] == "three" else 0) for index in topic["Partitions"]]

    def fix_ShareFetch(self, value, version):
        # No client adds and forgets a topic in one request.
        added = {str(topic["TopicId"]) for topic in value["Topics"]}
        value["ForgottenTopicsData"] = [topic for topic in value["ForgottenTopicsData"] if str(topic["TopicId"]) not in added]

    def fix_Metadata(self, value, version):
        # Kafka fails a request without an id and without a name, and ids before version 12, as a whole.
        if version >= 4:
            value["AllowAutoTopicCreation"] = False
        elif value["Topics"] is not None:
            value["Topics"] = [t for t in value["Topics"] if t["Name"] in TOPICS]
        for topic in value["Topics"] or []:
            if version < 12:
                topic.pop("TopicId", None)
                topic["Name"] = topic["Name"] or "one"
            elif self.random.random() < 0.5:
                topic["TopicId"] = batches.shapes.ZERO_ID
                topic["Name"] = topic["Name"] or "one"

    def fix_DeleteTopics(self, value, version):
        spare = lambda: self.random.choice([*SPARE, *ABSENT])
        for topic in value.get("Topics") or []:
            by_name = self.random.choice([True, True, False])
            topic["Name"] = spare() if by_name or self.random.random() < 0.1 else None
            nil = by_name and self.random.random() < 0.9
            topic["TopicId"] = batches.shapes.ZERO_ID if nil else TopicId(self.random.choice([*SPARE, "absent"]))
        if "TopicNames" in value:
            value["TopicNames"] = [spare() for _ in value["TopicNames"]]
        value["TimeoutMs"] = 10_000

    def configs(self, kind=TOPIC):
        known = CONFIGS_OF.get(kind, CONFIGS)
        key = self.random.choice(list(known))
        return key, self.random.choice(known[key])

    def fix_CreateTopics(self, value, version):
        value["timeoutMs"] = 10_000
        for topic in value["Topics"]:
            topic["Name"] = self.random.choice([*SPARE, *SPARE, *ABSENT, "one"])
            if self.random.random() < 0.7:
                topic["Assignments"] = []
            for assignment in topic["Assignments"]:
                assignment["PartitionIndex"] = self.random.choice([0, 0, 0, 1, 2])
            if topic["Assignments"] and self.random.random() < 0.8:
                topic["NumPartitions"] = topic["ReplicationFactor"] = -1
            for config in topic["Configs"]:
                config["Name"], config["Value"] = self.configs()

    def fix_CreatePartitions(self, value, version):
        value["TimeoutMs"] = 10_000
        for topic in value["Topics"]:
            topic["Name"] = self.random.choice([*SPARE, *ABSENT])

    def alter(self, value):
        for resource in value["Resources"]:
            # Not 0: Kafka does not answer where an unknown type is beside it.
            kind = resource["ResourceType"] = self.random.choice([TOPIC] * 6 + [METRICS, METRICS, GROUP, GROUP, 3])
            resource["ResourceName"] = self.random.choice([*SPARE, *ABSENT] if kind == TOPIC else ["x", "x", "1", ""])
            for config in resource["Configs"]:
                config["Name"], config["Value"] = self.configs(kind)

    def fix_AlterConfigs(self, value, version):
        self.alter(value)

    def fix_IncrementalAlterConfigs(self, value, version):
        self.alter(value)

    def fix_DeleteRecords(self, value, version):
        value["TimeoutMs"] = 10_000
        for topic in value["Topics"]:
            topic["Name"] = self.random.choice([*SPARE, "compact", "absent"])

    def fix_JoinGroup(self, value, version):
        value["RebalanceTimeoutMs"] = 200
        if self.random.random() < 0.8:
            value["ProtocolType"] = "consumer"
            value["Protocols"] = [{"Name": "range", "Metadata": b"\0\1\0\0\0\1\0\3one\xff\xff\xff\xff"}]

    def acls(self, filters, first_pattern, first):
        """Values that Kafka's parsers take: for an unknown one Kafka closes the connection."""
        for acl in filters:
            for name, last in (("ResourceType", 7), ("ResourceTypeFilter", 7), ("Operation", 12), ("PermissionType", 3)):
                if name in acl:
                    acl[name] = self.random.randint(first, last)
            for name in ("ResourcePatternType", "PatternTypeFilter"):
                if name in acl:
                    acl[name] = self.random.randint(first_pattern, 4)

    def fix_CreateAcls(self, value, version):
        self.acls(value["Creations"], 3, 2)

    def fix_DeleteAcls(self, value, version):
        self.acls(value["Filters"], 1, 1)

    def fix_DescribeAcls(self, value, version):
        self.acls([value], 1, 1)

    def fix_AlterClientQuotas(self, value, version):
        for entry in value["Entries"]:
            kinds = {part["EntityType"]: part for part in entry["Entity"]}
            entry["Entity"] = list(kinds.values())
            for op in entry["Ops"]:
                # Rates that no request of a run reaches.
                op["Key"], op["Value"] = self.random.choice([
                    ("producer_byte_rate", 1e12), ("consumer_byte_rate", 1e12), ("request_percentage", 1e6), ("x", 1.0), ("", 0.0),
                    ("producer_byte_rate", 0.0), ("controller_mutation_rate", 1e9), ("connection_creation_rate", 1e9)])

    def fix_Fetch(self, value, version):
        value["MaxWaitMs"] = self.random.choice([0, 0, 50])
        value.pop("ClusterId", None)
        if value.get("SessionEpoch", -1) != -1:
            value["SessionId"] = self.random.choice([0, 99])
        value["ForgottenTopicsData"] = []
        # No client asks for a topic without partitions; Kafka keeps a session of nothing for it.
        value["Topics"] = [topic for topic in value["Topics"] if topic["Partitions"]]
        if not value["Topics"] and "SessionEpoch" in value:
            value["SessionEpoch"] = -1

    def fix_AlterPartitionReassignments(self, value, version):
        value["TimeoutMs"] = 10_000
        for topic in value["Topics"]:
            topic["Name"] = self.random.choice([*SPARE, "absent"])

    def fix_ListPartitionReassignments(self, value, version):
        value["TimeoutMs"] = 10_000

    def fix_OffsetCommit(self, value, version):
        # For a commit without a member that is refused as a whole, Kafka makes a group all the same.
        alone = value.get("GenerationIdOrMemberEpoch", -1) < 0
        for topic in value["Topics"]:
            for partition in topic["Partitions"]:
                if alone and len(partition["CommittedMetadata"] or "") > 4096:
                    partition["CommittedMetadata"] = "metadata"

    def fix_OffsetFetch(self, value, version):
        # The results for two members of one group could not be told apart.
        if "Groups" in value:
            value["Groups"] = list({group["GroupId"]: group for group in value["Groups"]}.values())

    def fix_DescribeQuorum(self, value, version):
        if self.random.random() < 0.5:
            value["Topics"] = [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]

    # What would change the cluster or the process itself is asked for in a way that is refused.

    def fix_UnregisterBroker(self, value, version):
        value["BrokerId"] = self.random.choice([99, -1])

    def fix_AddRaftVoter(self, value, version):
        value["ClusterId"], value["VoterId"], value["TimeoutMs"] = "another", 99, 1000

    def fix_RemoveRaftVoter(self, value, version):
        value["ClusterId"], value["VoterId"] = "another", 99

    def fix_UpdateFeatures(self, value, version):
        value["timeoutMs"] = 10_000
        for update in value["FeatureUpdates"]:
            update["Feature"] = "no.such.feature"

    def fix_AlterReplicaLogDirs(self, value, version):
        for number, directory in enumerate(value["Dirs"]):
            directory["Path"] = f"/no/such/directory-{number}"

    def fix_ElectLeaders(self, value, version):
        value["TimeoutMs"] = 10_000
