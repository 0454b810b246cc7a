"""The bytes that the device gets for each byte of a load, with Java's default batches and with a trickle of small records."""

import contextlib
import os
import random
import re
import subprocess
import time
from functools import partial

import disks
import peers
from peers import RECORD, TOOLS, Broker
from rounds import ROUNDS

RATE, WRITTEN, REQUESTS = "MB/s", "device bytes for each byte", "write requests for each MB"
PARTITIONS = 48
# Retention keeps about 2.4 GB, and deletes the rest while the load runs.
RETENTION = {"segment_bytes": 32 << 20, "retention_bytes": 32 << 20}
PROPERTIES = ("log.segment.delete.delay.ms=0", "log.retention.check.interval.ms=1000", "log.initial.task.delay.ms=1000")
MEMORY_BYTES = 2 << 30
TRICKLE_SECONDS = 30


def java_producer(broker, topic, records, size, *properties, rate=-1):
    """The report of Kafka's ProducerPerformance. Its payloads come from a file, because it spends most of its time on random ones."""
    payloads = broker.directory / "payloads"
    payloads.write_text("\n".join(random.randbytes(size // 2).hex() for _ in range(100)))
    load = ("--topic", topic, "--num-records", str(records), "--throughput", str(rate), "--payload-file", str(payloads))
    command = peers.java(TOOLS + "ProducerPerformance", *load, "--producer-props", f"bootstrap.servers={broker.bootstrap}", *properties)
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip().splitlines()[-1]


def written(before, payload_bytes):
    after = disks.counters()
    return {
        WRITTEN: (after["bytes"] - before["bytes"]) / payload_bytes,
        REQUESTS: (after["writes"] - before["writes"]) / payload_bytes * 1e6,
    }


def default_batches(broker, megabytes):
    """Java with its default settings, at full speed. Nothing flushes the page cache between two rounds."""
    before, records = disks.counters(), megabytes * 10**6 // RECORD
    summary = java_producer(broker, "defaults", records, RECORD)
    rate = float(re.search(r"\(([\d.]+) MB/sec\)", summary).group(1)) * 2**20 / 1e6
    return {RATE: rate} | written(before, records * RECORD)


def trickle(broker):
    """100 records of 100 bytes a second to 100 partitions in turn. The bytes of the load are those of the segments."""

    def log_bytes():
        time.sleep(1)
        os.sync()
        return sum(file.stat().st_size for file in broker.directory.glob("data/trickle-*/*.log"))

    had, before = log_bytes(), disks.counters()
    in_turn = "partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner"
    java_producer(broker, "trickle", 100 * TRICKLE_SECONDS, 100, in_turn, "linger.ms=0", rate=100)
    return written(before, log_bytes() - had)


@contextlib.contextmanager
def running(disk, kind):
    with disk():
        broker = Broker(kind, properties=PROPERTIES)
        try:
            broker.create_topic("defaults", PARTITIONS, **RETENTION)
            yield broker
        finally:
            broker.stop()


def measure(report, _megabytes):
    """The brokers run one after the other, each on a new file system."""
    report.heading("Device writes")
    megabytes = MEMORY_BYTES // 10**6

    def rounds(name, step):
        """Without the first, which fills the page cache and the retention, and warms Kafka."""
        return [report.run(name, step) for _ in range(1 + ROUNDS)][1:]

    def column(found, figure):
        return [figures[figure] for figures in found]

    for title, file_system in (("ext4", "ext4"), ("XFS", "xfs")):
        with running(partial(disks.file_system, file_system), "flushed") as broker:
            # The trickle comes first, because the removal of a busy topic's spare files would count as its writes.
            broker.create_topic("trickle", 100)
            found = rounds(f"{title}, trickle", partial(trickle, broker))
            report.row(f"{title}, a trickle: {WRITTEN}", column(found, WRITTEN), target=("≤", 44))
            found = rounds(f"{title}, Java's defaults", partial(default_batches, broker, megabytes))
            report.row(f"{title}, Java's default batches: {RATE}", column(found, RATE))
            report.row(f"{title}, Java's default batches: {WRITTEN}", column(found, WRITTEN), target=("≤", 1.25))
    sustained = []
    for kind in ("flushed", "kafka"):
        with running(partial(disks.gp3, MEMORY_BYTES), kind) as broker:
            sustained.append(rounds(f"gp3, {kind}", partial(default_batches, broker, megabytes)))
    for figure, target in ((RATE, ("≥", 0.9)), (WRITTEN, None), (REQUESTS, None)):
        ours, kafkas = (column(found, figure) for found in sustained)
        ratios = [a / b for a, b in zip(ours, kafkas, strict=True)]
        report.row(f"gp3, Java's default batches, sustained: {figure}", ours, kafkas, [ratios], target)
