"""Java's clients look up a timestamp in every partition of a remote topic, with 50 ms to the first byte and empty caches.

Usage: seeks.py DIRECTORY SCENARIO      # `seeks` counts requests and bytes; `seek_speed` also limits the time
"""

import bisect
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from cluster import Cluster, main, measured
from confluent_kafka import Producer
from machine import Machine, wait_for
from proxy import Proxy
from topics import REMOTE, cpu_by_program, cpu_since, offload

FIRST_BYTE = 0.05
MAX_BYTES = 300_000
MAX_SECONDS = 3
RECORD_BYTES = 4000
START_MS = int(time.time() * 1000) - 86_400_000
SEEK = ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", Path(__file__).with_name("Seek.java")]


class Shape(NamedTuple):
    kind: str
    partitions: int
    records: int
    batch_records: int
    max_gets: float


# Each segment is larger than MAX_BYTES, and so are the indexes of the last one.
SHAPES = [
    *(Shape("bundled", count, 100, 4, 2) for count in (100, 1000)),
    *(Shape("compacted", count, 100, 4, 2) for count in (100, 1000)),
    *(Shape("plain", count, 100, 25, 3) for count in (100, 1000)),
    *(Shape("long", 2, records, 2, 6) for records in (6000, 60_000)),
]


def fill(cluster: Cluster, topic: str, shape: Shape) -> None:
    """A record's timestamp is `START_MS` plus its offset."""
    policy = "compact" if shape.kind == "compacted" else "delete"
    cluster.create(topic, shape.partitions, f"{REMOTE} cleanup.policy={policy} retention.ms=-1 flush.messages=1000000000")
    producer = Producer({**cluster.client, "enable.idempotence": True, "batch.num.messages": shape.batch_records, "linger.ms": 1000})
    value = os.urandom(RECORD_BYTES)
    for partition in range(shape.partitions):
        for number in range(shape.records):
            producer.produce(topic, value, b"%d" % number, partition, timestamp=START_MS + number)
            if (partition * shape.records + number) % 10_000 == 9999:
                assert producer.flush(300) == 0
    assert producer.flush(300) == 0
    offload(cluster, topic)


def restart(cluster: Cluster, properties: str = "") -> None:
    node = cluster.first
    node.stop()
    node.config.write_text(f"{node.config.read_text()}\n{properties}\n")
    node.start()


def seek(cluster: Cluster, proxy: Proxy, topic: str, shape: Shape, target: str, offset: int) -> float:
    """Returns the seconds."""
    starts: list[float] = []
    proxy.counts.clear()
    proxy.downloaded, proxy.delay = 0, lambda _number: starts.append(time.monotonic()) or FIRST_BYTE
    command, cpu = [*SEEK, cluster.first.address, topic, target], cpu_by_program()
    seconds, client_cpu, *offsets = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=200).stdout.split()
    proxy.delay = lambda _number: 0
    gets, downloaded = proxy.counts["get"] / shape.partitions, proxy.downloaded / shape.partitions
    at_once = max(bisect.bisect(starts, start + FIRST_BYTE) - number for number, start in enumerate(starts))
    measured(
        f"{topic}, {'the largest timestamp' if target == 'max' else 'offsetsForTimes'}: {float(seconds):.2f} s, "
        f"{downloaded / 1000:.0f} kB and {gets:.1f} GETs a partition, at least {at_once} GETs at once; "
        f"CPU time: java {float(client_cpu):.2f} s, {cpu_since(cpu)}"
    )
    assert offsets == [str(offset)] * shape.partitions
    # The allowance is for hedged requests, and for the broker's check of its prefix.
    assert downloaded <= MAX_BYTES and gets <= 1.1 * shape.max_gets + 5 / shape.partitions
    assert at_once >= min(shape.partitions // 4, 16)
    return float(seconds)


def run(machine: Machine) -> None:
    proxy, seconds = Proxy(), []
    cluster = proxy.cluster(machine, 1, f"strandline.remote.compaction.min.bytes={1 << 40}")
    for shape in SHAPES:
        topic = f"{shape.kind}-{shape.partitions}x{shape.records}"
        restart(cluster, f"strandline.remote.bundle.segment.bytes={(shape.kind == 'bundled') << 20}")
        fill(cluster, topic, shape)
        assert bool(proxy.objects("segments/shared")) == (shape.kind == "bundled")
        restart(cluster)
        assert cluster.offsets(topic, "earliest-local") == [shape.records] * shape.partitions
        middle = shape.records * 2 // 3
        seconds.append(seek(cluster, proxy, topic, shape, str(START_MS + middle), middle))
        seek(cluster, proxy, topic, shape, "max", shape.records - 1)
        cluster.tool("kafka-topics", f"--delete --topic {topic}")
        wait_for("the deletion", lambda: time.sleep(0.5) or not proxy.objects("segments"), 300)
    assert {"seeks": True, "seek_speed": max(seconds) <= MAX_SECONDS}[sys.argv[2]], seconds


main(run)
