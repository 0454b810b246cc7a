"""Fills tiered topics, and measures a broker's process."""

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


def cpu_seconds(node):
    return sum(map(int, Path(f"/proc/{node.process.pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")
