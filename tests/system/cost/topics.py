"""Fills tiered topics, and measures a broker's process."""

import collections
import contextlib
import os
import re
import time
from pathlib import Path

from confluent_kafka import Producer
from machine import wait_for

REMOTE = "remote.storage.enable=true local.retention.ms=1"


def producer_of(cluster, options=None):
    return Producer({**cluster.client, "queue.buffering.max.kbytes": 65536, "enable.idempotence": True, **(options or {})})


def write(cluster, topic, records):
    send(producer_of(cluster), topic, records)


def send(producer, topic, records):
    for partition, key, value in records:
        while True:
            try:
                producer.produce(topic, value, key, partition)
                break
            except BufferError:
                producer.poll(0.01)
    assert producer.flush(300) == 0


def wait_until_remote(cluster, topic):
    ends = cluster.offsets(topic, "latest")
    wait_for("the uploads", lambda: time.sleep(1) or cluster.offsets(topic, "earliest-local") == ends, 600)


def offload(cluster, topic):
    cluster.alter(topic, "segment.ms=100")
    wait_until_remote(cluster, topic)


def peak_megabytes(node):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) * 1024 / 1e6


def heap_megabytes(node):
    return int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) * 1024 / 1e6


def cpu_by_program() -> collections.Counter[str]:
    """The CPU seconds of the running processes of this case, by their names. The proxy is a part of `python`."""
    seconds: collections.Counter[str] = collections.Counter()
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            head, tail = path.read_text().rsplit(")", 1)
            seconds[head.split("(", 1)[1]] += sum(map(int, tail.split()[11:13])) / os.sysconf("SC_CLK_TCK")
    return seconds


def cpu_since(before: collections.Counter[str]) -> str:
    """Shows which program has used the cores that all of them share."""
    return ", ".join(f"{name} {seconds:.2f} s" for name, seconds in (cpu_by_program() - before).most_common(3))


def cpu_seconds(node):
    return sum(map(int, Path(f"/proc/{node.process.pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")
