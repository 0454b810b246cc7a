"""The state that both brokers begin an episode with, and the wait until both have heard of a change."""

import sys
import time

import allowed
import batches
import compare
import generate
from peer import TopicId

# Brokers hear of topics and settings by replication.
SETTLES_IN_SECONDS = 2
# A broker shows a change before its logs have it.
APPLIES_IN_SECONDS = 0.02
CONFIGS = {"stamped": {"message.timestamp.type": "LogAppendTime"}, "compact": {"cleanup.policy": "compact"},
           "tiny": {"max.message.bytes": "300"}}
LATEST, EARLIEST = -1, -2
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
NO_COORDINATOR = (14, 15, 16)


def both(peers, key, version, value):
    for peer in peers:
        peer.send(key, version, value)
    return [peer.receive(key, version) for peer in peers]


def partitions(topic):
    return 3 if topic == "three" else 1


def make_topics(peers):
    """The topics that stay, each with the same records."""
    topics = [{"Name": name, "NumPartitions": partitions(name), "ReplicationFactor": 1, "Assignments": [],
               # Records of 1970 stay: otherwise each broker would delete them at a time of its own.
               "Configs": [{"Name": k, "Value": v} for k, v in {"retention.ms": "-1", **CONFIGS.get(name, {})}.items()]} for name in generate.TOPICS]
    for answer in both(peers, 19, 7, {"Topics": topics, "timeoutMs": 10_000}):
        assert all(t["ErrorCode"] == 0 for t in answer["Topics"]), answer
    settle(peers)
    for n in range(5):
        batch = batches.batch([(0, 0, b"k%d" % n, b"value"), (1, 1, b"l", b"value")], base_timestamp=batches.EPOCH + n)
        for topic in generate.TOPICS:
            data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch}]}]
            for peer in peers:
                produce(peer, data)


def produce(peer, data):
    """Until the broker knows that it leads the topic."""
    deadline = time.time() + 30
    while True:
        answer = peer.call(0, 9, {"Acks": -1, "TimeoutMs": 10_000, "TopicData": data})
        if answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0:
            return
        if time.time() > deadline:
            sys.exit(f"{peer.name} does not take records: {answer}")
        time.sleep(0.1)


def make_coordinators(peers):
    """Makes the topics of the three coordinators, and waits until they are loaded and there are producer ids."""
    deadline = time.time() + 60
    no_id = {"TransactionalId": None, "TransactionTimeoutMs": 1000, "ProducerId": -1, "ProducerEpoch": -1}
    keys = ["group-0", "transaction", "group-0:AAAAAAAAQACAAAAAAAAAAg:0"]
    asked = [(10, 6, {"CoordinatorKeys": [key], "KeyType": kind}) for kind, key in enumerate(keys)]
    asked += [(65, 0, {"TransactionalIds": [f"transaction-{n}" for n in range(20)]})]
    absent = [{"TopicId": TopicId("absent"), "Partitions": [{"Partition": n} for n in range(20)]}]
    asked += [(87, 0, {"GroupId": "group-0", "Topics": absent})]
    asked += [(9, 7, {"GroupId": f"group-{n}", "Topics": None, "RequireStable": False}) for n in range(20)]
    # Two, because the first id is 0.
    asked += [(22, 4, no_id)] * 2
    for request in asked:
        while lacks_coordinator(both(peers, *request)):
            if time.time() > deadline:
                sys.exit(f"no coordinator for {request}")
            time.sleep(0.2)


def lacks_coordinator(value):
    if isinstance(value, dict):
        return value.get("ErrorCode") in NO_COORDINATOR or lacks_coordinator(list(value.values()))
    return isinstance(value, list) and any(map(lacks_coordinator, value))


def delete_groups(peers, names):
    """Deletes the groups without members, and closes the connections, which ends their share sessions."""
    both(peers, 42, 2, {"GroupsNames": names})
    for peer in peers:
        peer.close()


def delete_users(peers):
    """Deletes all SCRAM credentials. Kafka accepts one change for each user in a request."""
    for mechanism in (1, 2):
        both(peers, 51, 0, {"Deletions": [{"Name": name, "Mechanism": mechanism} for name in generate.WORDS]})
    deadline = time.time() + SETTLES_IN_SECONDS
    while any(answer["Results"] for answer in both(peers, 50, 0, {"Users": None})) and time.time() < deadline:
        time.sleep(0.01)


def delete_topics(peers, names):
    both(peers, 20, 5, {"TopicNames": names, "TimeoutMs": 10_000})
    settle(peers)


def settle(peers):
    """Waits until both brokers show the same topics and lead all of them."""
    deadline = time.time() + SETTLES_IN_SECONDS
    while True:
        shown = []
        for peer, answer in zip(peers, both(peers, 3, 12, {"Topics": None})):
            for topic in answer["Topics"]:
                peer.topics[topic["Name"]] = topic["TopicId"]
            shown.append(sorted((t["Name"], len(t["Partitions"])) for t in answer["Topics"]))
        if shown[0] == shown[1] and all(leads(peer, shown[0]) for peer in peers):
            break
        if time.time() > deadline:
            return
        time.sleep(0.01)
    time.sleep(APPLIES_IN_SECONDS)


def list_offsets(topics, timestamp):
    return {"ReplicaId": -1, "IsolationLevel": 0, "Topics": [
        {"Name": name, "Partitions": [{"PartitionIndex": n, "CurrentLeaderEpoch": -1, "Timestamp": timestamp} for n in range(count)]}
        for name, count in topics]}


def leads(peer, topics):
    answer = peer.call(2, 7, list_offsets(topics, LATEST))
    return all(p["ErrorCode"] == 0 for t in answer["Topics"] for p in t["Partitions"])


def ran_apart(peers):
    """What is not the same of the topics that stay, by topic: offsets, or records."""
    named = [(name, partitions(name)) for name in generate.TOPICS]
    apart = {}
    for timestamp in (EARLIEST, LATEST):
        answers = both(peers, 2, 7, list_offsets(named, timestamp))
        shown = [{(t["Name"], p["PartitionIndex"]): p["Offset"] for t in a["Topics"] for p in t["Partitions"]} for a in answers]
        for (name, index), offset in shown[0].items():
            if shown[1].get((name, index)) != offset:
                apart[name] = f"{name}-{index}, offset for {timestamp}: {offset} here, {shown[1].get((name, index))} in Kafka"
    fetch = {"ReplicaId": -1, "MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 1 << 26, "SessionId": 0, "SessionEpoch": -1, "RackId": "",
             "Topics": [{"Topic": name, "Partitions": [
                 {"Partition": n, "CurrentLeaderEpoch": -1, "FetchOffset": 0, "PartitionMaxBytes": 1 << 24} for n in range(count)]}
                 for name, count in named]}
    shown = [compare.plain(answer, peer) for answer, peer in zip(both(peers, 1, 12, fetch), peers)]
    for path, ours, kafkas, around in compare.differences(*shown):
        if allowed.reason(compare.Difference("Fetch", 12, path, ours, kafkas, fetch, around)):
            continue
        for name in {pair[0].get("Topic") for pair in around} - {None}:
            apart.setdefault(name, f"{name}, {path}:\n    here:     {ours}\n    in Kafka: {kafkas}")
    return apart


def begin_again(peers):
    """The same topics on both brokers."""
    # A generated CreateTopics can create "absent".
    delete_topics(peers, [*generate.TOPICS, *generate.SPARE, "absent"])
    make_topics(peers)
