"""The requests and the bytes of compaction, bundles and reads.

Usage: requests_and_bytes.py DIRECTORY compaction|bundles|reads|report
"""

import os
import random
import sys
import time

from cluster import INTERVAL, main, measured, metric
from confluent_kafka import Consumer, TopicPartition
from machine import wait_for
from proxy import Proxy
from topics import REMOTE, offload, peak_megabytes, wait_until_remote, write

WRITTEN = "strandline_remote_compaction_written_bytes_total"
ROUNDS = "strandline_remote_compaction_rounds_total"


def compaction(machine, proxy):
    cluster, size = proxy.cluster(machine, 1), int(os.environ.get("RECORD_BYTES", "1000"))
    count, last, value, node = int(os.environ.get("MEGABYTES", "5000")) * 10**6 // size, {}, os.urandom(size - 10), cluster.first

    def records():
        for offset in range(count):
            key = b"%010d" % random.randrange(count // 10)
            last[key] = offset
            yield 0, key, value

    cluster.create("t", 1, f"{REMOTE} segment.bytes={128 << 20}")
    write(cluster, "t", records())
    offload(cluster, "t")
    node.stop()
    node.start()
    before, began = sum(proxy.objects("segments").values()), time.monotonic()
    proxy.counts.clear()
    cluster.alter("t", "cleanup.policy=compact")
    wait_for("the round", lambda: time.sleep(1) or metric(node, ROUNDS) > 0, 1500)
    seconds, live = time.monotonic() - began, len(last) * size
    time.sleep(5)
    objects, requests, memory, written = (
        proxy.objects("segments"),
        proxy.counts.total() / before * 1e9,
        peak_megabytes(node),
        metric(node, WRITTEN),
    )
    left = sum(objects.values()) / live
    measured(
        f"{before / 1e9:.2f} GB in {seconds:.0f} s: {left:.3f} of the live bytes left, {requests:.0f} requests per GB, {memory:.0f} MB"
    )
    time.sleep(10)
    assert (proxy.objects("segments"), metric(node, WRITTEN)) == (objects, written), "a second round has rewritten segments"
    assert {message.key(): message.offset() for message in cluster.read("t", 1)} == last
    assert left <= 1.2 and requests <= 150 and memory <= 256


def bundles(machine, proxy):
    partitions, hours, hour, window = 10000, 2, 60, 2**19 / 1000
    cluster, value = proxy.cluster(machine, 1, "remote.log.manager.task.interval.ms=2000"), os.urandom(360000)
    cluster.create("t", partitions, f"{REMOTE} segment.ms={hour * 1000 - 2000} flush.messages=1000000")
    # Only segments of one window are merged. A slow disk needs most of it for the uploads.
    wait_for("a window", lambda: (time.time() + hour - 5) % window < window - 380, window)
    window_end = ((time.time() + hour - 5) // window + 1) * window
    proxy.counts.clear()
    began = time.monotonic()

    def records():
        for number in range(hours * partitions):
            time.sleep(max(0, began + number * hour / partitions - time.monotonic()))
            yield number % partitions, b"%d" % number, value

    write(cluster, "t", records())
    wait_until_remote(cluster, "t")
    uploads, first = proxy.counts["put"] / hours, proxy.objects("segments")
    measured(f"{uploads} PUT-class requests an hour, in {time.monotonic() - began:.0f} s; {peak_megabytes(cluster.first):.0f} MB")
    assert time.time() < window_end, "this machine is too slow to upload within one window of merges"
    # The shortest window is 32 times `segment.ms`.
    cluster.alter("t", f"segment.ms={window * 1000 / 32:.0f}")
    wait_for("the merges", lambda: time.sleep(5) or not first.keys() & proxy.objects("segments").keys(), window + 900)
    measured(
        f"{proxy.counts['put'] / hours} with merges; {proxy.counts['get'] / hours} GETs; {peak_megabytes(cluster.first):.0f} MB"
    )
    assert proxy.counts["put"] / hours <= 200 and proxy.counts["get"] / hours <= 500 and peak_megabytes(cluster.first) <= 400
    expected = [(b"%d" % (number * partitions + partition), value) for partition in range(100) for number in range(hours)]
    assert [(message.key(), message.value()) for message in cluster.read("t", 100)] == expected


def reads(machine, proxy):
    cluster, value = proxy.cluster(machine, 1, "strandline.remote.cache.bytes=0"), os.urandom(10000)
    for partitions, count in [(1, 100000), (16, 200000)]:
        topic, left = f"t{partitions}", count
        cluster.create(topic, partitions, f"{REMOTE} segment.bytes={128 << 20}")
        write(cluster, topic, ((number % partitions, None, value) for number in range(count)))
        offload(cluster, topic)
        proxy.counts.clear()
        consumer, began = Consumer({**cluster.client, "group.id": "unused", "enable.auto.commit": False}), time.monotonic()
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
        while left:
            messages = consumer.consume(min(left, 1000), 30)
            assert messages and all(message.value() == value for message in messages)
            left -= len(messages)
        gets = proxy.counts["get"] / (count * len(value) / 1e9)
        measured(f"{partitions} partition(s): {gets:.0f} GETs per GB, {count / 100 / (time.monotonic() - began):.0f} MB/s")
        consumer.close()
        assert gets <= 64


def report(machine, proxy):
    cluster = proxy.cluster(machine, 3, f"{INTERVAL}=86400000\nlog.cleaner.backoff.ms=200")
    topics = [("paged", 1, "internal.segment.bytes=1100000", 160000), ("compacted", 3, "", 20000)]
    # Each of these saves cents with larger segments. Smaller savings are listed only while the rates keep the bill low.
    topics[1:1] = [(f"bundled{number}", 30, "", 20000) for number in range(3)]
    for topic, partitions, configs, count in topics:
        cluster.create(topic, partitions, f"{REMOTE} {configs} strandline.remote.storage.class=REDUCED_REDUNDANCY")
        write(cluster, topic, ((number % partitions, b"%d" % (number % 999), os.urandom(1000)) for number in range(count)))
        cluster.tier("restore-points --create")
        offload(cluster, topic)
        assert len(cluster.read(topic, partitions)) == count
    cluster.tier("clone --topic paged --to clone")
    cluster.alter("compacted", "cleanup.policy=compact,max.compaction.lag.ms=1000")
    time.sleep(10)
    found = cluster.tier("cost")
    for name, actual in [
        ("put_requests", proxy.counts["put"]),
        ("get_requests", proxy.counts["get"]),
        ("bucket_bytes", sum(proxy.objects().values())),
    ]:
        measured(f"{name}: {found[name]} reported, {actual} counted")
        assert abs(found[name] / actual - 1) <= 0.02
    assert len(found["savings"]) == 3 and not found["partial"], (found["savings"], found["partial"])
    for saving in found["savings"]:
        cluster.tool("kafka-configs", saving["command"].split(maxsplit=3)[3])


CASES = {case.__name__: case for case in (compaction, bundles, reads, report)}
main(lambda machine: CASES[sys.argv[2]](machine, Proxy()), store_in_memory=sys.argv[2] != "bundles")
