"""The cost of restore points, and the time of a clone and a restore.

Usage: figures.py DIRECTORY requests|scale|latency
"""

import json
import os
import re
import statistics
import subprocess
import sys
import time
from pathlib import Path

from cluster import INTERVAL, TINY_SEGMENTS, Cluster, in_memory, main, measured, metric, value_of
from confluent_kafka import Producer
from machine import sh, wait_for

LOAD = os.environ["LOAD"]
ON_REQUEST = f"{INTERVAL}=86400000"


def requests(machine):
    cluster = Cluster(machine, 3, ON_REQUEST).start()
    cluster.create("slow", 1000, "remote.storage.enable=true")
    producer, most = Producer(cluster.client), [0, 0, 0]

    def puts():
        return [metric(node, 'strandline_remote_requests_total{op="put"') for node in cluster.nodes]

    for _ in range(12):
        for partition in range(1000):
            # A minute at 100 bytes a second.
            producer.produce("slow", os.urandom(6000), partition=partition)
        assert producer.flush(120) == 0
        before = puts()
        cluster.tier("restore-points --create")
        most = [max(earlier, after - start) for earlier, start, after in zip(most, before, puts(), strict=True)]
    measured(f"most PUTs for a restore point, by broker: {most}")
    assert all(1 <= count <= 2 for count in most)


def scale(machine):
    segments, old = int(os.environ.get("SEGMENTS", "100000")) // 100, Cluster(machine, 1, f"{INTERVAL}=-1\nlog.segment.delete.delay.ms=0")
    in_memory(old.first.directory / "logs")
    old.start()
    for topic, partitions in [("small", 10), ("large", 90)]:
        old.create(topic, partitions, f"{TINY_SEGMENTS} local.retention.bytes=1")
        old.fill(topic, partitions, segments)
    old.set_interval(86400000)
    began = time.monotonic()
    clone = old.tier("clone --topic small --to clone")
    measured(f"clone of {clone['shared_segments']} remote segments: {time.monotonic() - began:.2f} s")
    old.create("tails", 6, "retention.ms=-1")
    sh(f"{LOAD} raw-produce {old.first.address} tails --megabytes 2000")
    old.tier("restore-points --create")
    ends = {topic: old.offsets(topic, "latest") for topic in ("small", "large", "clone", "tails")}
    old.destroy()

    new, began = Cluster(machine, 1, f"{INTERVAL}=60000"), time.monotonic()
    command = subprocess.Popen(new.restore_command(), stdout=subprocess.PIPE)
    report, (_, status, usage) = json.load(command.stdout), os.wait4(command.pid, 0)
    assert status == 0
    prepared = time.monotonic() - began
    new.start()
    wait_for("the tails", lambda: metric(new.first, "strandline_restore_pending_partitions") == 0, 300)
    assert {topic: new.offsets(topic, "latest") for topic in ends} == ends
    serving = time.monotonic() - began
    values = [message.value() for message in new.read("clone", 1)]
    assert values == [value_of(0, number) for number in range(segments + 1)]
    peak = int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{new.first.process.pid}/status").read_text())[1])
    partitions = [partition for topic in report["topics"] if topic["topic"] != "clone" for partition in topic["partitions"]]
    count, tails = (sum(partition[field] for partition in partitions) for field in ("segments", "tail_bytes"))
    assert tails >= 2e9
    measured(f"restore of {count} remote segments and {tails / 1e9:.2f} GB of tails: command {prepared:.1f} s, serving {serving:.1f} s")
    measured(f"peak memory: command {usage.ru_maxrss * 1024 / 1e6:.0f} MB, broker {peak * 1024 / 1e6:.0f} MB")


def latency(machine):
    """Each round is one shipped interval long, and a restore point near its end uploads the records of the round."""
    cluster, figures = Cluster(machine, 3, ON_REQUEST).start(), {True: [], False: []}
    cluster.create("load", 6, "remote.storage.enable=true")
    for is_on in [False, True] * int(os.environ.get("ROUNDS", "3")):
        command = [LOAD, "produce", cluster.first.address, "load", "--rate", "1000", "--warmup", "2", "--duration", "60"]
        load = subprocess.Popen(command, stdout=subprocess.PIPE)
        if is_on:
            time.sleep(58)
            cluster.tier("restore-points --create")
        figures[is_on].append(json.loads(load.communicate()[0]))
        cluster.tier("restore-points --create")
    for field in ("p99_ms", "p999_ms"):
        on, off = ([round(run[field], 1) for run in figures[is_on]] for is_on in (True, False))
        measured(f"{field}: on {on}, off {off}, ratio of the medians {statistics.median(on) / statistics.median(off):.2f}")


main({"requests": requests, "scale": scale, "latency": latency}[sys.argv[2]])
