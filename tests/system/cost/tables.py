"""A table that is read from a remotely compacted topic equals the one that was written.

Usage: tables.py DIRECTORY faults|streams|upgrade
"""

import os
import random
import sys
import time
from pathlib import Path

from cluster import INTERVAL, Cluster, main, measured, metric
from confluent_kafka import Producer
from machine import STRANDLINE, sh, wait_for
from proxy import Proxy

FAST = "log.cleaner.backoff.ms=200\nremote.log.manager.task.retry.backoff.max.ms=500\ngroup.initial.rebalance.delay.ms=0"
CHANGELOG = "remote.storage.enable=true cleanup.policy=compact local.retention.ms=1 max.compaction.lag.ms=500 delete.retention.ms=1000"


def change(cluster, topic, table, count):
    producer, errors = (
        Producer({**cluster.client, "enable.idempotence": True, "compression.type": random.choice(["none", "lz4", "zstd"])}),
        [],
    )
    for _ in range(count):
        key = b"key%d" % random.randrange(5000)
        table[key] = None if random.random() < 0.2 else random.randbytes(100).hex().encode()
        producer.produce(topic, table[key], key, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0 and not any(errors)


def wait_until_compacted(cluster, topic, table):
    live = sorted((key, value) for key, value in table.items() if value)

    def is_compacted():
        time.sleep(1)
        messages = cluster.read(topic, 2, "read_uncommitted")
        return len(messages) == len(live) and sorted((message.key(), message.value()) for message in messages) == live

    wait_for("only live records", is_compacted, 120)
    assert cluster.offsets(topic, "earliest-local") == cluster.offsets(topic, "latest")
    measured(f"{len(live)} records are left of {sum(cluster.offsets(topic, 'latest'))}")
    return live


def faults(machine, proxy):
    # The throttle keeps a round in progress for most of the time.
    slow = "log.cleaner.io.max.bytes.per.second=4000000\nlog.cleaner.dedupe.buffer.size=65536"
    cluster = proxy.cluster(machine, 3, f"{FAST}\n{slow}\n{INTERVAL}=500\nstrandline.remote.restore.point.retention.ms=2000")
    cluster.create("t", 2, CHANGELOG)
    producer, table = Producer(cluster.client), {}
    for number in range(24):
        if number in (0, 12):
            producer.produce("t", None if number else b"ERASE ME", b"secret")
            assert producer.flush(60) == 0
        node = random.choice(cluster.nodes)
        if number % 3:
            node.process.kill()
            node.process.wait()
        proxy.is_down = number % 4 == 1
        change(cluster, "t", table, 3000)
        time.sleep(random.random() * 2)
        proxy.is_down = False
        if number % 3:
            node.start()
        time.sleep(random.random())
    wait_until_compacted(cluster, "t", table)
    wait_for("the erasure", lambda: time.sleep(1) or not proxy.has(b"ERASE ME"))
    assert cluster.tier("scrub")["faults"] == []


def streams(machine, proxy):
    cluster, table = proxy.cluster(machine, 3, FAST), {}

    def store(name, count):
        program = Path(__file__).with_name("StateStore.java")
        printed = sh(f"java {program} {cluster.first.address} {machine.directory / name} {count} {CHANGELOG}")
        return sorted(tuple(line.encode().split()) for line in printed.splitlines() if line.startswith("key"))

    cluster.create("input", 2)
    for _ in range(3):
        change(cluster, "input", table, 30000)
        original = store("original", 30000)
    live = wait_until_compacted(cluster, "table-store-changelog", table)
    assert sum(metric(node, "strandline_remote_compaction_written_bytes_total") for node in cluster.nodes) > 0
    assert store("restored", 0) == original == live


def upgrade(machine, _):
    cluster, tables = Cluster(machine, 1, FAST), {"compact": {}, "delete": {}}
    cluster.first.binary = os.environ["RELEASE"]
    cluster.start()
    for policy, table in tables.items():
        cluster.create(policy, 2, f"remote.storage.enable=true cleanup.policy={policy} local.retention.ms=1 segment.ms=100")
        for _ in range(4):
            change(cluster, policy, table, 5000)
            wait_for("the uploads", lambda topic=policy: cluster.offsets(topic, "earliest-local") == cluster.offsets(topic, "latest"))
    cluster.first.stop()
    cluster.first.binary = STRANDLINE
    cluster.start()
    finalise = f"{STRANDLINE} kafka-features --bootstrap-server {cluster.first.address} upgrade --feature strandline.version=3"
    wait_for("level 3", lambda: time.sleep(1) or os.system(finalise) == 0, 20)
    for topic, table in tables.items():
        cluster.alter(topic, CHANGELOG.replace(" ", ","))
        change(cluster, topic, table, 1000)
        wait_until_compacted(cluster, topic, table)


main(lambda machine: {"faults": faults, "streams": streams, "upgrade": upgrade}[sys.argv[2]](machine, Proxy()))
