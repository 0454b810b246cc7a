"""A benchmark: the CPU time of three idle nodes with 6 and with 20 000 partitions of three replicas each, and their series.

Half of the partitions are tiered, each has a record, and all intervals have their defaults. A measurement lasts as long as the
longest of them, log.retention.check.interval.ms.

Usage: idle.py DIRECTORY
"""

import itertools
import time

from cluster import Cluster, main, measured, metric
from confluent_kafka.admin import AdminClient, NewTopic
from machine import page, wait_for
from topics import cpu_seconds, write

SECONDS = 300
DEFAULTS = f"remote.log.manager.task.interval.ms=30000\nlog.retention.check.interval.ms={SECONDS * 1000}"
UNDER_REPLICATED = "kafka_server_replicamanager_underreplicatedpartitions"


def add_topics(cluster, names, partitions):
    admin = AdminClient(cluster.client)
    for name, tiered in zip(names, itertools.cycle(["true", "false"])):
        topic = NewTopic(name, partitions, 3, config={"remote.storage.enable": tiered})
        admin.create_topics([topic], request_timeout=300)[name].result()
        write(cluster, name, ((partition, None, b"x") for partition in range(partitions)))


def total(cluster, name):
    return sum(metric(node, name) for node in cluster.nodes)


def share_of_a_core(cluster, seconds):
    wait_for("full ISRs", lambda: time.sleep(10) or total(cluster, UNDER_REPLICATED) == 0, 300)
    before = sum(map(cpu_seconds, cluster.nodes))
    time.sleep(seconds)
    used = sum(map(cpu_seconds, cluster.nodes)) - before
    assert total(cluster, UNDER_REPLICATED) == 0
    return used / seconds


def series_of(node):
    lines = page(f"http://127.0.0.1:{9640 + node.number}/metrics").splitlines()
    return sum(not line.startswith("#") for line in lines)


def idle(machine):
    cluster = Cluster(machine, 3, DEFAULTS).start()
    add_topics(cluster, ["a", "b"], 3)
    few = share_of_a_core(cluster, SECONDS // 5)
    measured(f"6 partitions: {few:.1%} of a core")
    add_topics(cluster, [f"t{number}" for number in range(20)], 1000)
    series = max(map(series_of, cluster.nodes))
    measured(f"20 000 partitions: {series} series on one node")
    assert series <= 15_000
    many = share_of_a_core(cluster, SECONDS)
    measured(f"20 000 partitions: {many:.1%} of a core, {many / few:.2f} times as much")
    assert many <= 2 * few


main(idle)
