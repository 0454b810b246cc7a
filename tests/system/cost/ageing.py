"""The scale suite of an old cluster: background work follows change, and not what is stored.

Usage: ageing.py DIRECTORY SCENARIO
"""

import itertools
import os
import random
import shutil
import sys
import time

from cluster import INTERVAL, main, measured, metric
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from machine import STRANDLINE, sh, wait_for
from proxy import Proxy
from topics import REMOTE, cpu_seconds, heap_megabytes, offload, peak_megabytes, producer_of, send, write

RETENTION = "strandline.remote.restore.point.retention.ms"
ROUNDS = "strandline_remote_compaction_rounds_total"
MERGED = "strandline_remote_merged_bytes_total"
DAY_MS = 86400000
MONTH_SECONDS = 730 * 3600


def add_segments(cluster, topics, numbers, value=b"x" * 100):
    """Each timestamp is too new for the segment before it, and too far from it for a merge."""
    producer, first = producer_of(cluster, {"batch.num.messages": 1}), int(time.time() * 1000) - 4000 * DAY_MS
    for number in numbers:
        for topic, partitions in topics.items():
            for partition in range(partitions):
                producer.produce(topic, value, partition=partition, timestamp=first + number * 8 * DAY_MS)
        assert producer.flush(120) == 0

    def is_uploaded(topic):
        """The tool omits a partition without a remote segment."""
        return sum(offset >= numbers[-1] - 1 for offset in cluster.offsets(topic, "latest-tiered")) == topics[topic]

    wait_for("the uploads", lambda: all(map(is_uploaded, topics)), 300)


def settle(proxy):
    wait_for("an idle store", lambda: proxy.counts.total() == (time.sleep(3) or proxy.counts.total()), 600)


def idle_points(machine, proxy):
    cluster, traffic = proxy.cluster(machine, 1, f"log.flush.interval.messages=1000000\n{RETENTION}=2000"), []
    cluster.create("t", 100, f"{REMOTE} retention.ms=-1")
    for numbers in (range(26), range(26, 246)):
        add_segments(cluster, {"t": 100}, numbers)
        cluster.set_interval(1000)
        time.sleep(5)
        before = proxy.uploaded + proxy.downloaded
        time.sleep(10)
        traffic.append((proxy.uploaded + proxy.downloaded - before) / 10)
        measured(f"{100 * numbers[-1]} bundled segments: {traffic[-1] / 1000:.0f} kB for an idle restore point")
        cluster.set_interval(-1)
    assert traffic[1] <= 1.5 * traffic[0]


def point_memory(machine, proxy):
    """Two equal clusters. Each deleted topic leaves dead bytes in every bundle, so that all other segments move."""
    properties = "log.flush.interval.messages=1000000\nstrandline.remote.bundle.rewrite.delay.ms=0"
    rewrites, configs, heap = int(os.environ.get("REWRITES", "3")), f"{REMOTE} retention.ms=-1", {}
    topics = {"t": 100, **{f"gone{number}": 1 for number in range(rewrites)}}
    for interval in (-1, 1000):
        cluster = proxy.cluster(machine, 1, f"{properties}\nstrandline.remote.store.url=s3://bucket/every{interval}")
        for topic, partitions in topics.items():
            cluster.create(topic, partitions, configs)
        for first in range(0, 246, 41):
            add_segments(cluster, topics, range(first, first + 41))
        cluster.set_interval(interval)
        cluster.first.stop()
        cluster.first.start()
        time.sleep(10)
        heap[interval] = [heap_megabytes(cluster.first)]
        for number in range(rewrites):
            before = metric(cluster.first, MERGED)
            cluster.tool("kafka-topics", f"--delete --topic gone{number}")
            wait_for("the rewrite", lambda node=cluster.first, before=before: time.sleep(1) or metric(node, MERGED) > before + 4e6, 600)
            time.sleep(5)
        heap[interval].append(heap_megabytes(cluster.first))
        measured(f"interval {interval}: {heap[interval][0]:.0f} MB when idle, {heap[interval][1]:.0f} MB after {rewrites} rewrites")
        cluster.kill()
        shutil.rmtree(cluster.first.directory)
    assert all(with_points <= 1.5 * without for without, with_points in zip(heap[-1], heap[1000], strict=True))


def uploads(machine, proxy):
    """Ten retentions beside a committing group, with N and 10 N slow partitions."""
    properties = f"{INTERVAL}=200\n{RETENTION}=4000\nlog.cleaner.backoff.ms=200\nlog.cleaner.max.compaction.lag.ms=1000"
    cluster = proxy.cluster(machine, 1, properties)
    topics = {"idle": 1, "slow": 10, "slower": 100, "compacted": 1}
    for topic, partitions in topics.items():
        cluster.create(topic, partitions, "cleanup.policy=compact" if topic == "compacted" else "")
    producer, numbers = producer_of(cluster, {"batch.size": 16000}), itertools.count()

    def marked(topic):
        return b"<marker %s %d>" % (topic.encode(), next(numbers)) + os.urandom(1000)

    for topic, count in [("idle", 100), ("compacted", 4000)]:
        send(producer, topic, ((0, b"%d" % key, marked(topic)) for key in range(count)))
    consumer, began = Consumer({**cluster.client, "group.id": "group"}), time.monotonic()
    while time.monotonic() < began + 40:
        for topic in ("slow", "slower"):
            send(producer, topic, ((partition, None, marked(topic)) for partition in range(topics[topic])))
        send(producer, "compacted", [(0, b"hot", os.urandom(1000))])
        consumer.commit(offsets=[TopicPartition("idle", 0, random.randrange(100))], asynchronous=False)
        time.sleep(0.1)
    for topic in topics:
        counts = [count for marker, count in proxy.markers.items() if marker.split()[1] == topic.encode()]
        more = sum(count > 2 for count in counts)
        measured(f"{topic}: {sum(counts) / len(counts):.2f} uploads of a record; {more} of {len(counts)} more than twice")
        # The last bundle of a compacted tail, of up to 16 KiB, has the value that is erased again and again.
        assert more <= (16 if topic == "compacted" else 0)


def rounds(machine, proxy):
    """One new record, with N and 10 N keys in memory for N / 2. The segments have no key hashes."""
    cluster = proxy.cluster(machine, 1, "log.cleaner.dedupe.buffer.size=524288\nlog.cleaner.backoff.ms=200")
    for keys in (20000, 200000):
        topic, others = f"t{keys}", sum(proxy.objects("segments").values())
        cluster.create(topic, 1, REMOTE)
        write(cluster, topic, ((0, b"%d" % key, b"value") for key in range(keys)))
        offload(cluster, topic)
        before = metric(cluster.first, ROUNDS)
        cluster.alter(topic, "cleanup.policy=compact,max.compaction.lag.ms=1000")
        wait_for("the first round", lambda before=before: metric(cluster.first, ROUNDS) > before, 600)
        settle(proxy)
        stored, before, proxy.downloaded = sum(proxy.objects("segments").values()) - others, metric(cluster.first, ROUNDS), 0
        write(cluster, topic, [(0, b"new", b"value")])
        wait_for("the round", lambda before=before: metric(cluster.first, ROUNDS) > before, 600)
        settle(proxy)
        measured(f"{keys} keys: a round for one record downloads {proxy.downloaded / stored:.2f} of the partition")
        assert proxy.downloaded <= 1.2 * stored and len(cluster.read(topic, 1)) == keys + 1


def merges(machine, proxy):
    """The GETs of a merge, at N and 10 N partitions with eight segments each."""
    cluster, value = proxy.cluster(machine, 1, "log.flush.interval.messages=1000000"), os.urandom(10000)
    for partitions in (30, 300):
        topic = f"t{partitions}"
        cluster.create(topic, partitions, f"{REMOTE} retention.ms=-1")
        add_segments(cluster, {topic: partitions}, range(9), value)
        settle(proxy)
        bundles, before = len(proxy.objects("segments/shared")), metric(cluster.first, MERGED)
        proxy.counts.clear()
        cluster.alter(topic, "segment.ms=64")
        merged = before + 7 * partitions * len(value)
        wait_for("the merges", lambda merged=merged: metric(cluster.first, MERGED) >= merged, 300)
        measured(f"{partitions} partitions in {bundles} bundles: {proxy.counts['get']} GETs; {peak_megabytes(cluster.first):.0f} MB")
        assert proxy.counts["get"] <= 3 * bundles + 20
        assert [message.value() for message in cluster.read(topic, partitions)] == [value] * 9 * partitions
        cluster.tool("kafka-topics", f"--delete --topic {topic}")
        wait_for("the deletion", lambda: time.sleep(0.5) or not proxy.objects("segments"), 120)


def commits(machine, proxy):
    """The CPU time of a commit with N and 10 N tiered partitions, without that of the idle broker."""
    properties = "log.flush.interval.messages=1000000\nremote.log.manager.task.interval.ms=30000\nlog.retention.check.interval.ms=300000"
    cluster, costs, count = proxy.cluster(machine, 1, properties), [], 1000
    admin, configs = AdminClient(cluster.client), dict(config.split("=") for config in f"{REMOTE} retention.ms=-1".split())
    producer, old = producer_of(cluster, {"batch.num.messages": 1}), int(time.time() * 1000) - 100 * DAY_MS
    cluster.create("probe", 1)
    for topics in (range(100), range(100, 1000)):
        for created in admin.create_topics([NewTopic(f"t{number}", 10, config=configs) for number in topics], request_timeout=300).values():
            created.result()
        for days, number, partition in itertools.product((0, 8), topics, range(10)):
            producer.produce(f"t{number}", b"x", partition=partition, timestamp=old + days * DAY_MS)
        assert producer.flush(300) == 0
        wait_for("the uploads", lambda: time.sleep(5) or all(row["remote_segments"] for row in cluster.tier("status")), 600)
        rounds = []
        for _ in range(5):
            began, cpu = time.monotonic(), cpu_seconds(cluster.first)
            for number in range(count):
                entry = ConfigEntry("max.message.bytes", str(10**6 + number), incremental_operation=AlterConfigOpType.SET)
                probe = ConfigResource("topic", "probe", incremental_configs=[entry])
                admin.incremental_alter_configs([probe])[probe].result()
            seconds, busy = time.monotonic() - began, cpu_seconds(cluster.first)
            time.sleep(seconds)
            rounds.append((busy - cpu - (cpu_seconds(cluster.first) - busy)) / count)
        costs.append(sorted(rounds)[2])
        measured(f"{10 * topics.stop} partitions: {costs[-1] * 1e6:.0f} µs for a commit")
    measured(f"ten times the partitions: {costs[1] / costs[0]:.2f} of the CPU time")
    assert costs[1] <= 1.3 * costs[0]


def deletions(machine, proxy):
    """With N and 10 N partitions, a deletion uploads only the new records, and a drill downloads each tail about twice."""
    cluster = proxy.cluster(machine, 3, f"{INTERVAL}=3600000")
    for partitions in (100, 1000):
        topic, stored = f"t{partitions}", 50 * partitions * 1000
        cluster.create(topic, partitions)
        write(cluster, topic, ((number % partitions, None, os.urandom(1000)) for number in range(50 * partitions)))
        wait_for("a restore point", lambda: cluster.tier("restore-points --create")["restore_points"][-1]["complete"])
        before = proxy.downloaded
        sh(f"{STRANDLINE} tier drill {cluster.first.config}")
        drilled = (proxy.downloaded - before) / stored
        write(cluster, topic, ((number % partitions, None, os.urandom(1000)) for number in range(5 * partitions)))
        uploaded, puts = proxy.uploaded, proxy.counts["put"]
        cluster.tool("kafka-topics", f"--delete --topic {topic}")
        cluster.tier("restore-points --create")
        uploaded, puts = (proxy.uploaded - uploaded) / (stored / 10), proxy.counts["put"] - puts
        measured(f"{partitions} partitions: a drill downloads {drilled:.2f} of the tails")
        measured(f"{partitions} partitions: a deletion uploads {uploaded:.2f} of the new records in {puts} PUTs")
        assert drilled <= 2.5 and uploaded <= 1.5 and puts <= 12
        assert cluster.tier(f"undelete --topic {topic}")["end_offsets"] == [55] * partitions
        assert len(cluster.read(topic, partitions)) == 55 * partitions
        cluster.tool("kafka-topics", f"--delete --topic {topic}")


def prediction(machine, proxy):
    """A burst costs no requests, and the prediction for a steady load holds, also across a restart."""
    cluster, value = proxy.cluster(machine, 1, f"{INTERVAL}=1000\n{RETENTION}=5000"), os.urandom(10000)
    small = f"{REMOTE} segment.bytes=1048576"
    cluster.create("idle", 1, f"{small} retention.ms=-1")
    cluster.create("t", 1, f"{small} retention.ms=40000")
    write(cluster, "idle", ((0, None, value) for _ in range(3000)))
    assert cluster.tier("cost")["dollars_per_month"] < 0.01
    producer, numbers, began = producer_of(cluster, {"batch.size": 100000}), itertools.count(), time.monotonic()

    def load(seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(max(0, began + next(numbers) / 100 - time.monotonic()))
            producer.produce("t", value, partition=0)
            producer.poll(0)

    load(90)
    report = cluster.tier("cost")
    idle, busy = sorted(report["topics"], key=lambda topic: topic["topic"])
    assert idle["dollars_per_month"] < 0.01 and idle["projected_dollars_per_month"] <= 1.05 * idle["dollars_per_month"]
    proxy.counts.clear()
    load(60)
    requests = (proxy.counts["put"] * 0.005 + proxy.counts["get"] * 0.0004) / 1000 / 60 * MONTH_SECONDS
    stored = sum(proxy.objects("segments").values())
    bucket = report["dollars_per_month"] - idle["dollars"]["local_disk"] - busy["dollars"]["local_disk"]
    measured(f"${bucket:.2f} a month predicted, ${requests + stored / 2**30 * 0.023:.2f} counted")
    assert abs(bucket / (requests + stored / 2**30 * 0.023) - 1) <= 0.1
    assert abs((report["bucket_bytes"]) / sum(proxy.objects().values()) - 1) <= 0.1
    cluster.first.stop()
    cluster.first.start()
    assert abs(cluster.tier("cost")["dollars_per_month"] / report["dollars_per_month"] - 1) <= 0.1


ALL = (idle_points, point_memory, uploads, rounds, merges, commits, deletions, prediction)
SCENARIOS = {scenario.__name__: scenario for scenario in ALL}
main(lambda machine: SCENARIOS[sys.argv[2]](machine, Proxy()))
