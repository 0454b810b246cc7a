"""The scale suite: each scenario runs at N and at 10 N, and fails if a count grows faster than its job.

Usage: scale.py DIRECTORY SCENARIO
"""

import collections
import itertools
import json
import os
import re
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from cluster import Cluster, main, measured, metric
from fetcher import Fetcher
from machine import STRANDLINE, Machine, page, sh, wait_for
from parquet_topics import NO_BUNDLES, PARQUET, wait_for_table
from proxy import Proxy
from topics import REMOTE, cpu_by_program, cpu_seconds, cpu_since, offload, peak_megabytes, producer_of, send

MB = 10**6
FIRST_BYTE = 0.05
SEARCH = "http://127.0.0.1:9641/console/api/search"
TIER_STATUS = "http://127.0.0.1:9641/tier/status"
CLIENTS = {
    "librdkafka": [sys.executable, Path(__file__).with_name("replay.py")],
    "java": ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", Path(__file__).with_name("Replay.java")],
    "franz-go": [os.environ["FRANZ_REPLAY"]],
}
NO_DISK_CACHE = "strandline.remote.cache.bytes=0"
DISK_CACHE = f"strandline.remote.cache.bytes={10 << 30}"
# The memory cache, the responses, and an allowance for the rest of the process, in MiB.
MEMORY_BOUND = (256 + 128 + 128) * 1.048576
Topic = collections.namedtuple("Topic", "name partitions records record_bytes")
Work = collections.namedtuple("Work", "gets downloaded from_disk speed memory")


def records_of(topic, numbers):
    padding = os.urandom(topic.record_bytes - 8)
    for partition, number in itertools.product(range(topic.partitions), numbers):
        yield partition, b"%d" % number, struct.pack(">II", partition, number) + padding


def fill(cluster, kind, partitions, partition_bytes, batch_bytes, record_bytes=5000):
    topic = Topic(f"{kind}-{partitions}", partitions, partition_bytes // record_bytes, record_bytes)
    policy = "compact" if kind == "compacted" else "delete"
    cluster.create(topic.name, partitions, f"{REMOTE} cleanup.policy={policy} flush.messages=1000000000")
    options = {"batch.size": batch_bytes, "linger.ms": 50}
    if kind == "transactional":
        producer = producer_of(cluster, {**options, "transactional.id": topic.name, "transaction.timeout.ms": 600000})
        producer.init_transactions()
        half = topic.records // 2
        for numbers in [range(half), [0], range(half, topic.records)]:
            producer.begin_transaction()
            send(producer, topic.name, records_of(topic, numbers))
            (producer.abort_transaction if numbers == [0] else producer.commit_transaction)()
        time.sleep(2)
    else:
        send(producer_of(cluster, options), topic.name, records_of(topic, range(topic.records)))
    offload(cluster, topic.name)
    return topic


def start(machine, proxy, properties=""):
    return proxy.cluster(machine, 1, f"log.cleaner.backoff.ms=100\nstrandline.remote.compaction.min.bytes={1 << 40}\n{properties}")


def restart(cluster, properties=""):
    node = cluster.first
    node.stop()
    node.config.write_text(f"{node.config.read_text()}\n{properties}\n")
    node.start()


def restart_with_default_intervals(cluster):
    """Returns when the work of the start is done. The short intervals return with the next restart."""
    node, text = cluster.first, cluster.first.config.read_text()
    node.config.write_text(re.sub(".*(interval|backoff).*", "", text))
    restart(cluster)
    node.config.write_text(text)
    wait_for("an idle broker", lambda: cpu_seconds(node) + 0.03 > (time.sleep(0.5) or cpu_seconds(node)))


def remove(cluster, proxy, topic):
    cluster.tool("kafka-topics", f"--delete --topic {topic.name}")
    wait_for("the deletion", lambda: time.sleep(0.5) or not proxy.objects("segments"), 120)


def measure(cluster, proxy, title, delivered, job, delay=lambda _number: FIRST_BYTE):
    """The work of a broker that has just started, for each delivered byte. Without `delivered`, the job returns its bytes."""
    node = cluster.first
    proxy.counts.clear()
    proxy.downloaded, proxy.delay = 0, delay
    programs = cpu_by_program()
    began, cpu = time.monotonic(), cpu_seconds(node)
    returned = job()
    delivered = delivered or returned
    speed = delivered / MB / (time.monotonic() - began)
    proxy.delay = lambda _number: 0
    from_disk = metric(node, "strandline_remote_cache_disk_read_bytes_total") / delivered
    work = Work(proxy.counts["get"], proxy.downloaded / delivered, from_disk, speed, peak_megabytes(node))
    measured(
        f"{title}: {work.downloaded:.2f} downloaded, {work.from_disk:.2f} from disk, {work.gets} GETs, {speed:.0f} MB/s, "
        f"{(cpu_seconds(node) - cpu) / delivered * 1e9:.1f} CPU s/GB, {work.memory:.0f} MB; CPU time: {cpu_since(programs)}"
    )
    assert work.memory <= MEMORY_BOUND
    return work


def consume(cluster, topic, client="librdkafka", consumers=1):
    arguments = [cluster.first.address, topic.name, topic.partitions, topic.records, consumers]
    subprocess.run([*CLIENTS[client], *map(str, arguments)], check=True, timeout=300)


def replay(cluster, proxy, topic, client="librdkafka", consumers=1, cache=NO_DISK_CACHE):
    status = cluster.tier(f"status --topic {topic.name}")
    restart(cluster, cache)
    # The sizes are known before the first pass over the partitions.
    assert all(row["remote_bytes"] for row in json.loads(page(TIER_STATUS)) if row["topic"] == topic.name)
    # More consumers than partitions read the same records.
    delivered = sum(partition["remote_bytes"] for partition in status) * max(1, consumers / topic.partitions)
    title = f"{topic.name}, {consumers} x {client}, {'disk cache' if cache == DISK_CACHE else 'no disk cache'}"
    work = measure(cluster, proxy, title, delivered, lambda: consume(cluster, topic, client, consumers))
    assert max(work.downloaded, work.from_disk) <= 1.2
    return work


def partitions(machine, proxy):
    """The objects have the chunk size of release 0.1.2 in the second half."""
    cluster = start(machine, proxy, f"{NO_BUNDLES}\nstrandline.remote.cache.memory.bytes={32 << 20}")
    for kind, chunk_bytes, size, partition_bytes in [("plain", 256 << 10, 6, 3 * MB), ("released", 4 << 20, 2, 10 * MB)]:
        restart(cluster, f"strandline.remote.chunk.bytes={chunk_bytes}")
        small, large = (replay(cluster, proxy, fill(cluster, kind, count, partition_bytes, MB)) for count in (size, 10 * size))
        assert large.gets <= 10 * small.gets * 1.5
        restart(cluster)
        proxy.counts.clear()
        # A GET of a large chunk takes longer than the search waits for one fetch.
        proxy.delay = lambda _number, kind=kind: 0.3 * (kind == "released")
        budget = {"limit": 10, "max_bytes": 256 << 20, "max_seconds": 30}
        search = json.dumps({"topic": f"{kind}-{10 * size}", "direction": "forward", **budget}).encode()
        found = json.load(build_opener(ProxyHandler({})).open(Request(SEARCH, search, {"Content-Type": "application/json"})))
        proxy.delay = lambda _number: 0
        measured(f"a search of {10 * size} partitions in the console: {proxy.counts['get']} GETs")
        assert len(found["records"]) == 10 and proxy.counts["get"] <= 3 * 10 * size
        assert metric(cluster.first, "strandline_remote_read_ahead_revocations_total") == 0


def keys(machine, proxy):
    cluster = start(machine, proxy)
    for count, records in [(2, 20000), (3, 200000)]:
        assert replay(cluster, proxy, fill(cluster, "compacted", count, records * 10, 100000, 10)).gets <= 5 * count


def segments(machine, proxy):
    """Bundles with 60 and 600 segments of 10 kB."""
    cluster = start(machine, proxy)
    for count, records in [(10, 6), (12, 50), (300, 2)]:
        topic = Topic(f"bundled-{count}", count, records, 10000)
        configs = "remote.storage.enable=true remote.log.copy.disable=true segment.ms=3600000"
        cluster.create(topic.name, count, configs)
        producer, began = producer_of(cluster, {"batch.num.messages": 1}), int(time.time() * 1000) - (records + 1) * 3700000
        # Each timestamp is too new for the segment before it.
        for number in range(records + 1):
            for partition, key, value in records_of(topic, [number]):
                producer.produce(topic.name, value, key, partition, timestamp=began + number * 3700000)
            assert producer.flush(120) == 0
        cluster.alter(topic.name, "remote.log.copy.disable=false,local.retention.bytes=1")
        wait_for("the uploads", lambda topic=topic: min(cluster.offsets(topic.name, "earliest-local")) >= topic.records)
        assert sum(partition["remote_segments"] for partition in cluster.tier(f"status --topic {topic.name}")) >= count * records
        restart(cluster, NO_DISK_CACHE)
        assert fetch(cluster, proxy, topic._replace(records=records + 1)).gets <= 20
        consume(cluster, topic._replace(records=records + 1))


def parquet_scale(machine: Machine, proxy: Proxy) -> None:
    """Each partition has 3 MB that shrink to about half. The bytes of a replay are compared with the stored ones."""
    cluster = start(machine, proxy, f"strandline.table.interval.ms=1000\nstrandline.remote.cache.memory.bytes={32 << 20}")
    requests = []
    for count in (6, 60):
        topic = Topic(f"parquet-{count}", count, 600, 5000)
        cluster.create(topic.name, count, f"{REMOTE} {PARQUET} flush.messages=1000000000")
        places = itertools.product(range(count), range(topic.records))
        records = ((place[0], None, struct.pack(">II", *place) + os.urandom(2496).hex().encode()) for place in places)
        send(producer_of(cluster, {"batch.size": 100000}), topic.name, records)
        # Only the uploads of segments count, because the versions of a table follow the clock.
        puts = []
        proxy.watch = lambda method, target, puts=puts: method in ("PUT", "POST") and "/segments/" in target and puts.append(target)
        offload(cluster, topic.name)
        assert wait_for_table(cluster, topic.name)["rows"] == count * topic.records
        measured(f"{topic.name}: {len(puts)} PUTs of segments")
        requests.append((len(puts), replay(cluster, proxy, topic).gets))
    assert all(0 < large <= 10 * small * 1.5 for small, large in zip(*requests, strict=True))


def in_time_order(cluster: Cluster, topic: Topic, lead_bytes: float) -> int:
    return Fetcher(cluster.first.address, topic.name, range(topic.partitions), range(topic.records)).replay(lead_bytes / topic.record_bytes)


def in_ranges(cluster: Cluster, topic: Topic, range_bytes: int) -> int:
    """Four tasks read one range of each partition, each with a new connection."""
    records = range_bytes // topic.record_bytes

    def read(partition: int) -> int:
        first = partition * 37 % ((topic.records - records) // 4)
        return Fetcher(cluster.first.address, topic.name, [partition], range(first, first + records)).replay()

    with ThreadPoolExecutor(4) as tasks:
        return sum(tasks.map(read, range(topic.partitions)))


def in_splits(cluster: Cluster, topic: Topic, range_bytes: int) -> int:
    """Four tasks read 40 ranges of one partition, each with a new connection."""

    def read(first: int) -> int:
        return Fetcher(cluster.first.address, topic.name, [0], range(first, first + range_bytes // topic.record_bytes)).replay()

    with ThreadPoolExecutor(4) as tasks:
        return sum(tasks.map(read, range(37, topic.records, topic.records // 40)))


def slowly(cluster: Cluster, topic: Topic) -> int:
    """Each reader has two partitions, and takes ten responses in 20 s."""

    def read(first: int) -> int:
        return Fetcher(cluster.first.address, topic.name, [first, first + 1], range(topic.records)).replay(pause=2, fetches=10)

    with ThreadPoolExecutor(topic.partitions // 2) as readers:
        return sum(readers.map(read, range(0, topic.partitions, 2)))


def pattern(cluster: Cluster, proxy: Proxy, topic: Topic, title: str, job: Callable[[Cluster, Topic], int]) -> Work:
    cluster.offsets(topic.name, "latest")
    return measure(cluster, proxy, f"{topic.name}, {title}", None, lambda: job(cluster, topic))


SEQUENTIAL = partial(in_time_order, lead_bytes=float("inf"))
ALIGNED = partial(in_time_order, lead_bytes=200000)
PATTERN_TOPICS = [(32, 16 * MB), (320, 5 * MB)]


def patterns(machine: Machine, proxy: Proxy) -> None:
    """The ways in which stream processors and batch jobs read history, with the default memory."""
    cluster = start(machine, proxy, NO_BUNDLES)
    for count, partition_bytes in PATTERN_TOPICS:
        topic = fill(cluster, "plain", count, partition_bytes, 100000)
        for title, job, bound in [
            ("in time order", ALIGNED, 1.3),
            ("ranges of 3 MB", partial(in_ranges, range_bytes=3 * MB), 2),
            ("ranges of 100 kB", partial(in_ranges, range_bytes=100000), 2),
            (f"{count // 2} slow readers", slowly, 1.3),
        ]:
            restart(cluster, NO_DISK_CACHE)
            assert pattern(cluster, proxy, topic, title, job).downloaded <= bound
        restart(cluster, DISK_CACHE)
        pattern(cluster, proxy, topic, "a first group", SEQUENTIAL)
        assert pattern(cluster, proxy, topic, "a second group", SEQUENTIAL).downloaded <= 0.1
        remove(cluster, proxy, topic)
    full_segment = fill(cluster, "plain", 1, 1000 * MB, 16384)
    for title, range_bytes in [("ranges of 3 MB", 3 * MB), ("ranges of 100 kB", 100000)]:
        restart(cluster, NO_DISK_CACHE)
        assert pattern(cluster, proxy, full_segment, title, partial(in_splits, range_bytes=range_bytes)).downloaded <= 2


def pattern_speeds(machine: Machine, proxy: Proxy) -> None:
    cluster, ratios = start(machine, proxy, f"{NO_DISK_CACHE}\n{NO_BUNDLES}"), []
    for count, partition_bytes in PATTERN_TOPICS:
        topic, speed = fill(cluster, "plain", count, partition_bytes, 100000), {}
        for title, job in [("without pauses", SEQUENTIAL), ("in time order", ALIGNED)]:
            rounds = [restart_with_default_intervals(cluster) or pattern(cluster, proxy, topic, title, job).speed for _ in range(3)]
            speed[job] = sorted(rounds)[1]
        ratios.append(speed[ALIGNED] / speed[SEQUENTIAL])
        measured(f"{count} partitions in time order: {ratios[-1]:.2f} of the speed without pauses")
        restart(cluster)
        remove(cluster, proxy, topic)
    assert min(ratios) >= 0.7


def clients(machine, proxy):
    """Each topic meets each client, both numbers of consumers, and each state of the disk cache."""
    cluster, turn = start(machine, proxy), itertools.count()
    kinds = ["plain", "compacted", "transactional", "released"]
    for (row, kind), (column, count) in itertools.product(enumerate(kinds), enumerate([10, 100, 1000])):
        restart(cluster, f"strandline.remote.chunk.bytes={4 << 20 if kind == 'released' else 256 << 10}")
        batch_bytes = [16000, 100000, MB][(row + column) % 3]
        measured(f"batches of {batch_bytes} bytes")
        topic = fill(cluster, kind, count, max(1000 * MB // count, 2 * MB), batch_bytes)
        for step, cache in enumerate([NO_DISK_CACHE, DISK_CACHE, DISK_CACHE]):
            replay(cluster, proxy, topic, list(CLIENTS)[(step + row + 2 * column) % 3], [1, 32][next(turn) % 2], cache)
        remove(cluster, proxy, topic)


def load(cluster, kind, topic, options):
    return json.loads(sh(f"timeout 300 {os.environ['LOAD']} {kind} {cluster.first.address} {topic} {options}"))


def fetch(cluster, proxy, topic, delay=lambda _number: FIRST_BYTE):
    records = topic.partitions * topic.records
    cluster.offsets(topic.name, "latest")
    options = f"--partitions {topic.partitions} --records {records}"
    return measure(cluster, proxy, topic.name, records * topic.record_bytes, lambda: load(cluster, "fetch", topic.name, options), delay)


def speeds(machine, proxy):
    cluster, speed = start(machine, proxy, f"{NO_DISK_CACHE}\n{NO_BUNDLES}"), {}

    def median(topic, *delay):
        rounds = [restart_with_default_intervals(cluster) or fetch(cluster, proxy, topic, *delay) for _ in range(3)]
        restart(cluster)
        return sorted(rounds, key=lambda work: work.speed)[1]

    for count in (10, 100, 1000):
        topic = fill(cluster, "plain", count, 4000 * MB // count, MB)
        usual = median(topic)
        speed[count] = usual.speed
        if count == 100:
            slow = median(topic, lambda number: 2 if number % 100 == 0 else FIRST_BYTE)
            measured(f"one slow GET in 100: {slow.speed / usual.speed:.2f} of the speed, {slow.gets / usual.gets - 1:+.1%} GETs")
            assert slow.gets <= usual.gets * 1.05
            proxy.delay = lambda _number: FIRST_BYTE
            raw = sorted(float(sh(f"{STRANDLINE} tier measure {cluster.first.config} --concurrency 32").split()[-2]) for _ in range(3))[1]
            measured(f"100 partitions: {usual.speed / raw:.2f} of the {raw:.0f} MB/s of raw GETs")
            restart(cluster, DISK_CACHE)
            restart_with_default_intervals(cluster)
            measured(f"100 partitions into an empty disk cache: {fetch(cluster, proxy, topic).speed / raw:.2f} of raw GETs")
            restart(cluster, NO_DISK_CACHE)
        remove(cluster, proxy, topic)
    measured(f"1 000 partitions: {speed[1000] / speed[10]:.2f} of the speed of 10")


def outage(machine, proxy):
    """Partition 0 is local. Partition 1 is remote in one topic, and empty in the other."""
    cluster, records = start(machine, proxy), 800000
    for name in ("mixed", "local"):
        cluster.create(name, 2, REMOTE)
        if name == "mixed":
            send(producer_of(cluster), name, [(1, None, b"remote")])
            offload(cluster, name)
            cluster.alter(name, "segment.ms=3600000")
        send(producer_of(cluster, {"batch.size": 100000}), name, records_of(Topic(name, 1, records, 1000), range(records)))
    proxy.delay = lambda _number: 3600
    for kind, options, unit in [("fetch", "--partitions 2", "mb_per_s"), ("share", "--members 1", "records_per_s")]:
        pairs = [[load(cluster, kind, name, f"--records {records} {options}")[unit] for name in ("mixed", "local")] for _ in range(5)]
        measured(f"{kind} beside a hung store: {sorted(mixed / local for mixed, local in pairs)[2]:.2f} of its rate")


def disk(machine, proxy):
    """5 GB pass through a disk of 1 GB at half the upload speed, with the default intervals, segments and retention."""
    directory = machine.directory / "node1"
    directory.mkdir()
    sh(f"mount -t tmpfs -o size={1000 * MB} tmpfs {directory}")
    cluster = start(machine, proxy, f"{NO_BUNDLES}\nstrandline.log.dir.eviction.percent=100")
    probe = Topic("probe", 100, 1000, 5000)
    cluster.create(probe.name, 100)
    send(producer_of(cluster), probe.name, records_of(probe, range(probe.records)))
    cluster.alter(probe.name, "segment.ms=100,remote.storage.enable=true")
    rate = 500 * MB / 2 / wait_for("the uploads", lambda: cluster.offsets(probe.name, "latest-tiered") == [probe.records - 1] * 100)
    remove(cluster, proxy, probe)
    config = cluster.first.config
    config.write_text(re.sub(".*(interval|bundle|eviction).*", "", config.read_text()))
    restart(cluster)
    topic = Topic("t", 100, 10000, 5000)
    cluster.create(topic.name, 100, "remote.storage.enable=true")
    cluster.offsets(topic.name, "latest")
    began = time.monotonic()

    def records():
        for first in range(0, topic.records, 20):
            time.sleep(max(0, began + first * 100 * topic.record_bytes / rate - time.monotonic()))
            yield from records_of(topic, range(first, first + 20))

    # Without retries, a failed produce loses a record.
    send(producer_of(cluster, {"enable.idempotence": False, "retries": 0}), topic.name, records())
    seconds = time.monotonic() - began
    measured(f"{5000 / seconds:.0f} MB/s; uploads reach {2 * rate / MB:.0f} MB/s; {peak_megabytes(cluster.first):.0f} MB")
    assert cluster.offsets(topic.name, "latest") == [topic.records] * 100 and "is full" not in cluster.first.log()
    assert metric(cluster.first, "strandline_log_evicted_bytes_total") >= 4000 * MB
    assert "eviction: broker 1" in sh(f"{STRANDLINE} tier status --http 127.0.0.1:9641")
    assert measure(cluster, proxy, "the replay", 5000 * MB, lambda: consume(cluster, topic)).downloaded <= 1.2


ALL = (partitions, keys, segments, parquet_scale, patterns, pattern_speeds, clients, speeds, outage, disk)
SCENARIOS = {one.__name__: one for one in ALL}
main(lambda machine: SCENARIOS[sys.argv[2]](machine, Proxy()))
