"""The goals for remote reads and many partitions, from one run: a line for each, with its target, its figure, and whether it is met."""

import json
import os
import statistics
import subprocess
import time

from peers import Broker, Cluster, Late, Minio, fill_cold, wait_until
from rounds import Steal

KAFKA, UNFLUSHED, FLUSHED = "kafka", "strandline", "flushed"
CODECS = ("none", "lz4", "snappy", "zstd", "gzip")


def until_warm(cost):
    """Repeats a step until its cost has not fallen three times in a row, as that of a JVM does for a while; gives the last figures."""
    least, figures = cost()
    quiet = 0
    for _ in range(30):
        spent, figures = cost()
        quiet = quiet + 1 if spent > least * 0.97 else 0
        least = min(least, spent)
        if quiet == 3:
            break
    return figures


def summary(figures):
    """The median of one figure or of one for each round, and their range as text."""
    figures = figures if isinstance(figures, list) else [figures]
    return statistics.median(figures), f"  {min(figures):.3f} to {max(figures):.3f}" if len(figures) > 1 else ""


class Table:
    """Prints each line as soon as it is known."""

    def __init__(self):
        self.missed = self.lines = 0

    def add(self, name, figures, limit, at_least=False):
        """`figures`: one, or one of each round; their median counts."""
        figure, spread = summary(figures)
        met = figure >= limit if at_least else figure <= limit
        self.lines += 1
        self.missed += not met
        print(f"{'met' if met else 'MISSED':<7}{name:<70}{'≥' if at_least else '≤'} {limit:<8g}{figure:>10.3f}{spread}", flush=True)


def cold(table, megabytes):
    """First reads of cold records, beside parallel GETs of the same bytes, from a store that is near and from one whose answers come late."""
    minio = Minio()

    def read(store, megabytes, segment_bytes):
        """MB/s and GETs of two reads, and MB/s of the store itself."""
        broker = Broker(FLUSHED, store, tiered=True)
        records = fill_cold(broker, megabytes, 6, segment_bytes=segment_bytes)

        def gets():
            counted = broker.metrics("strandline_remote_requests_total")
            return sum(n for labels, n in counted.items() if 'op="get"' in labels)

        if store is not minio:
            store.begin()
        asked, rates = [gets()], []
        for _ in range(2):
            rates.append(broker.load("fetch", "cold", "--records", records, "--partitions", 6)["mb_per_s"])
            asked.append(gets())
        raw = subprocess.run([str(broker.binary()), "tier", "measure", broker.config, "--json"], check=True, capture_output=True, text=True)
        broker.stop()
        return rates, [after - before for before, after in zip(asked, asked[1:])], json.loads(raw.stdout)["mb_per_s"]

    rates, gets, raw = read(minio, megabytes, 64 << 20)
    table.add("first remote read, segments of 64 MiB / parallel ranged GETs", rates[0] / raw, 0.85, at_least=True)
    table.add("GETs of a second read / of the first", gets[1] / gets[0], 0.05)
    late = Late(minio, 0.02)
    rates, _, raw = read(late, megabytes, 64 << 20)
    table.add("the same, 20 ms later", rates[0] / raw, 0.85, at_least=True)
    late.stop()
    rates, _, _ = read(minio, 250, 16 << 20)
    table.add("first remote read of 250 MB, segments of 16 MiB (MB/s)", rates[0], 600, at_least=True)
    minio.stop()


def by_partitions(table, megabytes):
    """The cost of consuming the same records from 10 partitions and from 10 000."""
    broker = Broker(FLUSHED, properties=["log.flush.offset.checkpoint.interval.ms=1000"])
    spent = {}

    def consumed(topic):
        """Kafka's consumer has a fetch session, as every client has that reads thousands of partitions."""
        before = broker.cpu()
        broker.perf_consume(f"{topic}0", megabytes * 900)
        cpu = (broker.cpu() - before) / (megabytes * 0.9 * 1.024) * 1000
        return cpu, cpu

    def is_quiet():
        before = broker.cpu()
        time.sleep(3)
        return broker.cpu() - before < 0.1

    for partitions in (10, 10_000):
        topic = f"of{partitions}"
        broker.load("create", topic, "--topics", 1, "--partitions", partitions)
        broker.load("raw-produce", f"{topic}0", "--partitions", partitions, "--batch", 16 << 10, "--megabytes", megabytes)
        # Each partition notes its first leader on the disk, once.
        wait_until("the first checkpoints are written", is_quiet)
        spent[partitions] = until_warm(lambda: consumed(topic))
    table.add("CPU time per GB consumed: 10 000 partitions / 10", spent[10_000] / spent[10], 1.5)
    broker.stop()


def many(table, partitions, created_s, in_sync_s, resident_mb, cores):
    """Partitions with three replicas on three nodes that do nothing."""
    cluster = Cluster(FLUSHED)

    def in_sync():
        lagging, known = cluster.lagging()
        return lagging == 0 and known >= partitions

    name = f"{partitions:,} x 3".replace(",", " ")
    began = time.monotonic()
    cluster.first.load("create", "t", "--topics", partitions // 100, "--partitions", 100)
    wait_until("every replica is in sync", in_sync, 300)
    table.add(f"{name}: created and in sync (s)", time.monotonic() - began, created_s)
    time.sleep(10)
    before, idle = [b.cpu() for b in cluster.brokers], time.monotonic()
    time.sleep(10)
    spent = [b.cpu() - was for b, was in zip(cluster.brokers, before)]
    table.add(f"{name}: cores of an idle node", max(spent) / (time.monotonic() - idle), cores)
    descriptors = max(len(os.listdir(f"/proc/{b.process.pid}/fd")) for b in cluster.brokers)
    table.add(f"{name}: file descriptors of a node", descriptors, 4000)
    node = cluster.brokers[1]
    node.process.terminate()
    node.process.wait(60)
    began = time.monotonic()
    node.launch()
    wait_until("every replica is in sync", in_sync, 300)
    table.add(f"{name}: restart of one to in sync (s)", time.monotonic() - began, in_sync_s)
    table.add(f"{name}: resident memory of a node (MB)", cluster.resident(), resident_mb)
    cluster.stop()


def measure(megabytes):
    """Measures everything and prints the table."""
    table, stolen = Table(), Steal()
    cold(table, megabytes)
    by_partitions(table, min(megabytes, 400))
    many(table, 6000, 8, 2, 300, 0.02)
    many(table, 20_000, 8, 10, 300, 0.05)
    print(f"{table.lines - table.missed} of {table.lines} goals are met; {stolen.report()}")
