"""All disks are lost under an exactly-once pipeline, with compaction and elections. The restore is killed too.

Usage: exactly_once.py DIRECTORY SEED
"""

import contextlib
import json
import random
import re
import subprocess
import sys
import time
from pathlib import Path

from cluster import INTERVAL, Cluster, main, measured
from confluent_kafka import Consumer, Producer, TopicPartition
from machine import wait_for

PROPERTIES = f"""
{INTERVAL}=300
strandline.remote.restore.point.retention.ms=1500
log.cleaner.backoff.ms=200
leader.imbalance.check.interval.seconds=1
transaction.state.log.num.partitions=3
transaction.state.log.min.isr=1
"""
TIERED = "remote.storage.enable=true local.retention.bytes=1"
TOPICS = {"input": TIERED, "tiered": TIERED, "untiered": "", "compacted": "cleanup.policy=compact min.cleanable.dirty.ratio=0.01"}


class Pipeline:
    def __init__(self, cluster):
        self.logs = [cluster.first.directory.with_name(f"pipeline-{partition}") for partition in range(3)]
        self.processes = []
        for partition, path in enumerate(self.logs):
            with path.open("w") as log:
                command = [sys.executable, Path(__file__).with_name("pipeline.py"), json.dumps(cluster.client), str(partition)]
                self.processes.append(subprocess.Popen(command, stdout=log))
        wait_for("commits", lambda: all(log.read_text().count("committed") >= 5 for log in self.logs))

    def kill(self):
        """Returns the acknowledgements."""
        for process in self.processes:
            assert process.poll() is None
            process.kill()
            process.wait()
        return [json.loads(line) for log in self.logs for line in log.read_text().split("\n")[:-1]]


def check_outputs(cluster):
    """Each output has exactly the inputs below the committed offsets, which are returned."""
    states = ("Ongoing", "Prepare")
    wait_for("the end of all transactions", lambda: not any(map(cluster.tool("kafka-transactions", "list").count, states)))
    consumer = Consumer({**cluster.client, "group.id": "copy"})
    ends = [max(found.offset, 0) for found in consumer.committed([TopicPartition("input", partition) for partition in range(3)], 60)]
    consumer.close()
    inputs = [message for message in cluster.read("input", 3) if message.offset() < ends[message.partition()]]
    assert len(inputs) == sum(ends), f"{len(inputs)} inputs below {ends}"
    expected = [b"%d %d %s" % (message.partition(), message.offset(), message.value()) for message in inputs]
    for topic in ("tiered", "untiered"):
        found = sorted(message.value() for message in cluster.read(topic, 3))
        assert found == sorted(expected), f"{topic} has {len(found)} outputs for the offsets {ends}"
    keys = [b"%d %d" % (message.partition(), message.offset() % 25) for message in inputs]
    assert {message.key(): message.value() for message in cluster.read("compacted", 3)} == dict(zip(keys, expected, strict=True))
    return ends


def check_acknowledged(cluster, acknowledged, time_ms, ends):
    messages = [message for topic in TOPICS for message in cluster.read(topic, 3, "read_uncommitted")]
    values = {(message.topic(), message.partition(), message.offset()): message.value().decode() for message in messages}
    for entry in acknowledged:
        is_owed = entry["time_ms"] < time_ms
        if "committed" in entry:
            assert not is_owed or entry["committed"] <= ends[entry["partition"]], f"lost: {entry}"
        elif tuple(entry["place"]) in values:
            assert values[tuple(entry["place"])] == entry["value"], f"changed: {entry}"
        else:
            assert not is_owed or entry["place"][0] == "compacted", f"lost: {entry}"
    return len(values)


def restore_with_kills(cluster):
    """Returns the restore point."""
    # A node that has just been down leaves a partial restore point. The first choice is the newest complete one.
    refusal = subprocess.run(cluster.restore_command("--dry-run"), capture_output=True, text=True, check=False).stderr
    choice = re.findall(r"^  (--point) (\d+):", refusal, re.MULTILINE)
    options, began = choice[0] if choice else (), time.monotonic()
    report = json.loads(subprocess.check_output(cluster.restore_command("--dry-run", *options)))
    seconds, logs = time.monotonic() - began, cluster.first.directory / "logs"
    while not (logs / "__cluster_metadata").exists() or (logs / ".restore-claim").exists():
        seconds *= random.uniform(1, 1.3)
        with contextlib.suppress(subprocess.TimeoutExpired):
            subprocess.check_output(cluster.restore_command(*options), timeout=seconds)
    for node in cluster.nodes:
        node.launch()
    time.sleep(random.uniform(0, 1))
    cluster.kill()
    cluster.start()
    return report["restore_point"]


def case(machine):
    random.seed(sys.argv[2])
    old = Cluster(machine, 3, PROPERTIES).start()
    for topic, configs in TOPICS.items():
        old.create(topic, 3, f"internal.segment.bytes=16384 {configs}")
    pipeline = Pipeline(old)
    for node in random.sample(old.nodes, 2):
        time.sleep(random.uniform(0.5, 2))
        random.choice([node.process.kill, node.process.terminate])()
        node.process.wait()
        time.sleep(random.uniform(0, 1))
        node.start()
    time.sleep(random.uniform(0, 3))
    old.destroy()
    lost_ms, acknowledged = time.time() * 1000, pipeline.kill()

    new = Cluster(machine, random.choice([1, 3, 3]), PROPERTIES)
    point = restore_with_kills(new)
    ends = check_outputs(new)
    records = check_acknowledged(new, acknowledged, point["time_ms"], ends)
    assert sum(ends) > 0 and new.tier("restore --finish")["was_paused"]
    Pipeline(new).kill()
    for partition in range(3):
        Producer({**new.client, "transactional.id": f"copy-{partition}"}).init_transactions(60)
    assert all(after > before for before, after in zip(ends, check_outputs(new), strict=True))
    measured(f"{records} records on {len(new.nodes)} node(s), from a restore point of age {lost_ms - point['time_ms']:.0f} ms")


main(case)
