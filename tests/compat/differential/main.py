#!/usr/bin/env python3
"""Random valid requests to a broker and to Apache Kafka in the same state; every difference of the answers is named.

Usage: main.py OURS KAFKA [--requests N] [--seconds N] [--seed N] [--only API,API] [--examples N]

Exit status 1 if the answers differ in a way that allowed.py does not name.
"""

import argparse
import collections
import random
import sys
import time

import allowed
import compare
import generate
import state
from peer import Peer, TopicId
from shapes import Codec
from state import both

CHANGES_TOPICS = {"CreateTopics", "DeleteTopics", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs"}
# A difference in the answers to these leaves topics that are not the same.
CHANGES_STATE = CHANGES_TOPICS | {"Produce", "DeleteRecords", "AlterPartitionReassignments", "WriteTxnMarkers"}
# A difference in the responses to these requests leaves different groups. The next episode has new groups.
CHANGES_GROUPS = {
    "JoinGroup", "LeaveGroup", "OffsetCommit", "OffsetDelete", "DeleteGroups", "TxnOffsetCommit", "ConsumerGroupHeartbeat",
    "StreamsGroupHeartbeat", "ShareGroupHeartbeat", "ShareFetch", "ShareAcknowledge", "AlterShareGroupOffsets", "DeleteShareGroupOffsets",
    "InitializeShareGroupState", "ReadShareGroupState", "WriteShareGroupState", "DeleteShareGroupState",
}
CHANGES = CHANGES_STATE | CHANGES_GROUPS | {
    "SyncGroup", "Heartbeat", "AlterClientQuotas", "AlterUserScramCredentials", "InitProducerId", "AddPartitionsToTxn", "AddOffsetsToTxn",
    "EndTxn",
}
# How often an API is asked, beside twice for the others.
WEIGHTS = {"JoinGroup": 1, "CreateTopics": 1, "DeleteTopics": 1, "CreatePartitions": 1, "AlterConfigs": 1, "DescribeConfigs": 1,
           "IncrementalAlterConfigs": 1, "Produce": 5, "Fetch": 4, "OffsetCommit": 4, "OffsetFetch": 3, "ListOffsets": 4}
EPISODE = 100
TOPICS_LAST_REQUESTS = 2000
# Answers that differ are asked for again so long: a broker may not have heard of a change.
ASKED_AGAIN_SECONDS = 0.3
NOT_REACHED = [
    "AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit and EndTxn beyond their errors: no request initializes a transactional id",
    "ShareFetch and ShareAcknowledge with records: no generated member follows its share session",
    "share state after a random write, a second initialization or its topic's deletion: each ends the episode",
    "StreamsGroupHeartbeat beyond its errors: the generator builds no valid join",
    "the delegation token APIs beyond their errors: the listeners have no authentication",
]


def apis(peers, names):
    """Versions that both advertise, by API."""
    ranges = []
    for peer in peers:
        answer = peer.call(18, 3, {"ClientSoftwareName": "differential", "ClientSoftwareVersion": "1"})
        ranges.append({a["ApiKey"]: range(a["MinVersion"], a["MaxVersion"] + 1) for a in answer["ApiKeys"]})
    ours, kafkas = ranges
    shared = {key: [v for v in ours[key] if v in kafkas[key]] for key in ours.keys() & kafkas.keys()}
    # Kafka advertises older versions of Produce for librdkafka only.
    shared[0] = [v for v in shared[0] if v >= 3]
    # In version 0 of JoinGroup one time-out is both, and a rebalance would take six seconds.
    shared[11] = [v for v in shared[11] if v >= 1]
    for key in sorted(kafkas):
        if key not in ours:
            print(f"only Kafka has {names[key]}")
        elif list(ours[key]) != list(kafkas[key]):
            print(f"{names[key]}: versions {ours[key]} here, {kafkas[key]} in Kafka")
    for key in sorted(ours.keys() - kafkas.keys()):
        print(f"NOT RUN {names[key]}: this Kafka node does not advertise the API")
    for part in NOT_REACHED:
        print(f"NOT RUN {part}")
    return shared


def marker(producer_id, epoch, topic):
    return {"ProducerId": producer_id, "ProducerEpoch": epoch, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]}


def share_state(group, **partition):
    return {"GroupId": group, "Topics": [{"TopicId": TopicId("one"), "Partitions": [partition]}]}


# Requests that Kafka does not answer, or after which the logs differ: it would take minutes to wait for many of them.
ASKED_ONCE = [
    ("AlterConfigs", 2, {"Resources": [{"ResourceType": kind, "ResourceName": "one", "Configs": []} for kind in (0, 3)]}),
    ("Produce", 9, {"Acks": -1, "TimeoutMs": 1000, "TopicData": [{"Name": "one", "PartitionData": [{"Index": 0, "Records": None}]}]}),
    ("DescribeAcls", 3, {"ResourceTypeFilter": 2, "PatternTypeFilter": 99, "Operation": 2, "PermissionType": 3}),
    ("AddPartitionsToTxn", 5, {"Transactions": []}),
    ("DescribeShareGroupOffsets", 1, {"Groups": [{"GroupId": "nobody", "Topics": [{"TopicName": "one", "Partitions": [1]}]}]}),
    ("InitializeShareGroupState", 0, share_state("initialized-twice", StateEpoch=3, StartOffset=5)),
    ("InitializeShareGroupState", 0, share_state("initialized-twice", StateEpoch=3, StartOffset=1)),
    ("ReadShareGroupStateSummary", 1, share_state("initialized-twice")),
    ("InitializeShareGroupState", 0, share_state("written", StateEpoch=3, StartOffset=1)),
    ("WriteShareGroupState", 1, share_state("written", StateEpoch=3, StartOffset=2, DeliveryCompleteCount=0, StateBatches=[
        {"FirstOffset": 2, "LastOffset": 4, "DeliveryState": 0, "DeliveryCount": 1}])),
    ("ReadShareGroupState", 0, share_state("written")),
    ("ReadShareGroupStateSummary", 1, share_state("written")),
    ("WriteTxnMarkers", 1, {"Markers": [marker(2, 0, "one"), marker(3, 0, "absent")]}),
    # The fetch compares the marker's timestamp type.
    ("WriteTxnMarkers", 1, {"Markers": [marker(2, 0, "stamped")]}),
    ("Fetch", 12, {"Topics": [{"Topic": "stamped", "Partitions": [{"FetchOffset": 10, "PartitionMaxBytes": 1000}]}]}),
    # Kafka fails these markers. They come last, because a broker that appends them has another log afterwards.
    ("WriteTxnMarkers", 1, {"Markers": [marker(-1, 0, "one")]}),
    ("WriteTxnMarkers", 1, {"Markers": [marker(4, -1, "one")]}),
    ("WriteTxnMarkers", 2, {"Markers": [{**marker(5, 0, "one"), "TransactionVersion": -1}]}),
]
ASKED_ONCE_SECONDS = 3


class Run:
    """The requests so far, and what was found."""

    def __init__(self, options):
        self.codec = Codec()
        self.peers = [Peer("ours", options.ours, self.codec), Peer("kafka", options.kafka, self.codec)]
        self.versions = apis(self.peers, self.codec.names)
        self.generator = generate.Generator(random.Random(options.seed))
        self.seed = options.seed
        only = options.only and options.only.split(",")
        self.keys = [key for key in sorted(self.versions) if self.versions[key] and (only is None or self.codec.names[key] in only)]
        self.found, self.named, self.asked = {}, collections.Counter(), collections.Counter()
        # Topics whose records were not the same although no answers had differed.
        self.apart = {}
        self.number = self.episode = 0
        self.ends_at = self.topics_end_at = 0
        # Requests of this episode changed one broker and not the other.
        self.differed = False
        # The topic and the index of each partition that got share state in this episode.
        self.initialized = set()

    def begin_episode(self):
        """A group lives for one episode, so no session expires in the middle of a comparison."""
        if self.episode and not self.differed:
            for topic, what in state.ran_apart(self.peers).items():
                self.apart.setdefault(topic, []).append((self.number, what))
                self.differed = True
        if self.differed or self.number >= self.topics_end_at:
            state.begin_again(self.peers)
            self.topics_end_at = self.number + TOPICS_LAST_REQUESTS
        state.delete_groups(self.peers, self.generator.all_groups())
        self.differed = False
        self.initialized.clear()
        self.episode += 1
        self.ends_at = self.number + EPISODE
        self.generator.group, self.generator.members = f"group-{self.seed}-{self.episode}", 0
        for peer in self.peers:
            peer.members.clear()

    def step(self):
        """One request."""
        self.number += 1
        # Two builds get the same requests, even if their episodes end at different requests.
        self.generator.random.seed(f"{self.seed}-{self.number}")
        key = self.generator.random.choices(self.keys, [WEIGHTS.get(self.codec.names[k], 2) for k in self.keys])[0]
        api, version = self.codec.names[key], self.generator.random.choice(self.versions[key])
        value = self.generator.request(self.codec.messages, api, key, version)
        self.asked[api] += 1
        began = time.time()
        while True:
            shown, all_differences = self.ask(key, api, version, value)
            differ = [d for d in all_differences if allowed.reason(d) is None]
            known = all(d.kind() in self.found for d in differ)
            if known or api in CHANGES or time.time() > began + ASKED_AGAIN_SECONDS:
                break
            time.sleep(0.02)
        self.note(api, shown, all_differences)
        if api in CHANGES_TOPICS:
            state.settle(self.peers)
        if api == "AlterUserScramCredentials":
            if any(d.may_change_state() for d in all_differences) or self.users_differ(api, value):
                state.delete_users(self.peers)
        if api == "AlterShareGroupOffsets" and self.number < self.ends_at:
            self.compare_reset_group(api, value, shown[0])
        if self.share_state_diverges(api, shown[0]):
            self.ends_at = self.number

    def share_state_diverges(self, api, response):
        """Strandline's share state only advances. Kafka stores whatever a request says."""
        if api == "DeleteTopics":
            deleted = {str(TopicId(t["Name"])) for t in response["Responses"] if t["ErrorCode"] == 0}
            return any(topic in deleted for topic, _ in self.initialized)
        if api not in ("InitializeShareGroupState", "WriteShareGroupState"):
            return False
        changed = {(t["TopicId"], p["Partition"]) for t in response["Results"] for p in t["Partitions"] if p["ErrorCode"] == 0}
        had_state = bool(changed & self.initialized)
        self.initialized |= changed
        return had_state

    def compare_reset_group(self, api, value, response):
        """Equal responses can leave different groups. Later requests would differ for that reason."""
        if any(p["ErrorCode"] == 0 for t in response["Responses"] for p in t["Partitions"]):
            cause, query = api, (77, "ShareGroupDescribe", 1, {"GroupIds": [value["GroupId"]]})
        else:
            cause, query = f"{api} without a success", (16, "ListGroups", 5, {})
        shown, found = self.ask(*query)
        self.note(api, shown, [d._replace(api=f"{cause}, then {d.api}", request=value) for d in found])

    def users_differ(self, api, value):
        """Compares the credentials after a request, because a rejected request must not change them."""
        deadline = time.time() + state.SETTLES_IN_SECONDS
        while True:
            shown, found = self.ask(50, "DescribeUserScramCredentials", 0, {"Users": None})
            found = [d._replace(api=f"{api}, then {d.api}", request=value) for d in found if d.may_change_state()]
            if not found or time.time() > deadline:
                self.note(api, shown, found)
                return bool(found)
            time.sleep(0.02)

    def ask_once(self):
        state.begin_again(self.peers)
        keys = {name: key for key, name in self.codec.names.items()}
        for api, version, value in ASKED_ONCE:
            for peer in self.peers:
                peer.close()
                peer.connect()
                peer.socket.settimeout(ASKED_ONCE_SECONDS)
            self.note(api, *self.ask(keys[api], api, version, value))

    def note(self, api, shown, differences):
        for difference in differences:
            reason = allowed.reason(difference)
            if reason:
                self.named[reason] += 1
            else:
                self.found.setdefault(difference.kind(), []).append((self.number, difference, shown))
            if api in CHANGES_STATE | CHANGES_GROUPS and difference.may_change_state():
                self.differed |= api in CHANGES_STATE
                self.ends_at = self.number

    def ask(self, key, api, version, value):
        """Both answers, and what they differ in."""
        answers = both(self.peers, key, version, value)
        if api == "JoinGroup" or api == "ConsumerGroupHeartbeat" and value["MemberId"] == "":
            self.learn_members(answers)
        if api == "ListGroups":
            # Members of the groups before expire meanwhile.
            for answer in answers:
                answer["Groups"] = [g for g in answer["Groups"] if g["GroupId"] in self.generator.all_groups()]
        shown = [compare.plain(answer, peer) for answer, peer in zip(answers, self.peers)]
        found = [compare.Difference(api, version, path, ours, kafkas, value, around)
                 for path, ours, kafkas, around in compare.differences(*shown)]
        return shown, found

    def learn_members(self, answers):
        ids = [a.get("MemberId") if isinstance(a, dict) else None for a in answers]
        if all(ids) and all(own not in peer.members.values() for peer, own in zip(self.peers, ids)):
            for peer, own in zip(self.peers, ids):
                peer.members[f"m{self.generator.members}"] = own
            self.generator.members += 1

    def report(self, options, seconds):
        print(f"seed {options.seed}: {self.number} requests of {len(self.asked)} APIs in {seconds:.0f} s")
        for reason, count in sorted(self.named.items()):
            print(f"named {count:6}  {reason}")
        for topic, times in sorted(self.apart.items()):
            number, what = times[0]
            print(f"RAN APART {len(times)} times, first before request {number}: {what}")
        for (api, path, ours, kafkas), seen in sorted(self.found.items()):
            print(f"DIFFERS {len(seen):5}  {api}{path}: {ours} here, {kafkas} in Kafka")
            for number, d, shown in seen[: options.examples]:
                print(f"    request {number}, version {d.version}, {d.name()}: {str(d.ours)[:200]} here, {str(d.kafkas)[:200]} in Kafka\n"
                      f"    asked: {str(d.request)[:900]}\n    ours:  {str(shown[0])[:600]}\n    kafka: {str(shown[1])[:600]}")


def main():
    arguments = argparse.ArgumentParser()
    arguments.add_argument("ours")
    arguments.add_argument("kafka")
    arguments.add_argument("--requests", type=int, default=10_000)
    arguments.add_argument("--seconds", type=float, default=0)
    arguments.add_argument("--seed", type=int, default=1)
    arguments.add_argument("--only")
    arguments.add_argument("--examples", type=int, default=2)
    options = arguments.parse_args()
    run = Run(options)
    state.make_coordinators(run.peers)
    began = time.time()
    while run.number < options.requests and not (options.seconds and time.time() - began > options.seconds):
        if run.number >= run.ends_at:
            run.begin_episode()
        run.step()
    run.ask_once()
    run.report(options, time.time() - began)
    undocumented = allowed.not_documented(run.named)
    for words in undocumented:
        print(f"docs/DIFFERENCES.md does not say: {words}")
    is_short = run.number < options.requests
    if is_short:
        print(f"only {run.number} of {options.requests} requests were sent within {options.seconds:.0f} s")
    return 1 if run.found or undocumented or run.apart or is_short else 0


if __name__ == "__main__":
    sys.exit(main())
