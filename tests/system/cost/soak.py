"""An accelerated soak on three nodes: topics, producers and groups come and go, and every resource must level off.

Every feature is on. A slow disk, a slow store and an offending client take turns, and a bystander must keep working.

The heap is judged by `strandline_heap_bytes`. Caches and buffers may still be filling. The other pools and the rest must be flat.

Usage: soak.py DIRECTORY      # for MINUTES (60)
"""

import itertools
import json
import os
import re
import statistics
import struct
import time
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import soak_bystander
from cluster import CLIENT, INTERVAL, Cluster, main, measured
from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fetcher import text
from machine import STRANDLINE, Machine, Node, sh, wait_for
from proxy import Proxy
from soak_disturbances import HISTORY, PORTS, Disturbances, connection, request
from soak_warnings import judge_warnings

SOURCE = "127.0.0.1:9094"
METADATA = 3
PROPERTIES = f"""
{INTERVAL}=2000
strandline.remote.restore.point.retention.ms=20000
strandline.remote.bundle.min.partitions=1
strandline.remote.bundle.rewrite.delay.ms=10000
strandline.remote.compaction.min.bytes=0
strandline.remote.cache.retention.ms=60000
strandline.remote.scrub.interval.ms=60000
remote.log.manager.task.interval.ms=1000
log.retention.check.interval.ms=1000
log.cleaner.backoff.ms=1000
log.cleaner.delete.retention.ms=10000
log.cleaner.max.compaction.lag.ms=20000
producer.id.expiration.ms=30000
transactional.id.expiration.ms=30000
transaction.remove.expired.transaction.cleanup.interval.ms=5000
offsets.retention.minutes=1
offsets.retention.check.interval.ms=5000
group.initial.rebalance.delay.ms=0
share.coordinator.state.topic.num.partitions=1
broker.rack=zoneNODE
strandline.relay.min.bytes.per.second=0
strandline.link.old.bootstrap.servers={SOURCE}
strandline.registry.listener=127.0.0.1:968NODE
strandline.table.interval.ms=5000
strandline.table.file.retention.ms=30000
strandline.log.dir.journal.retention.ms=60000
{soak_bystander.PROPERTIES}
"""
TIERED = {"remote.storage.enable": "true", "segment.ms": "5000", "local.retention.ms": "5000", "retention.ms": "60000"}
PARQUET = {**TIERED, "strandline.remote.format": "parquet"}
KINDS = [TIERED, {**TIERED, "cleanup.policy": "compact"}, {"segment.ms": "5000", "retention.ms": "30000"}, PARQUET]
SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]}
TOPICS = 20
SECONDS = 2
# The last quarter may exceed the higher of the two before it by this factor. The first one is the warm-up.
TOLERANCE = 1.05
# A pool of a few hundred kilobytes varies by more than the tolerance.
POOL_ALLOWANCE_MB = 0.2
# These pools fill up to their limits by design. The metadata log shrinks only with each snapshot.
CACHES = re.compile(r" (remote-\S+|read-buffers|write-buffers|relay|metadata-log) MB$")
HEAP = re.compile(r'^strandline_heap_bytes\{pool="([^"]+)"\} (\S+)$', re.MULTILINE)
# The features whose counters must keep rising to the end, by their metrics.
FEATURES = {
    "uploads": 'strandline_remote_bytes_total{op="put"',
    "remote reads": "strandline_remote_cache_misses_total",
    "the relay": 'strandline_relay_bytes_total{topic="relayed",path="relay',
    "the link": "strandline_link_copied_bytes_total",
    "the log cleaner": "strandline_log_cleaner_rounds_total",
    "Parquet files": "strandline_remote_parquet_output_bytes_total",
}
Sample = dict[str, float]


def http(node: Node, path: str, body: dict[str, object] | None = None, first_port: int = 9640) -> str:
    url = f"http://127.0.0.1:{first_port + node.number}{path}"
    asked = Request(url, json.dumps(body).encode() if body else None, {"Content-Type": "application/json"})
    return build_opener(ProxyHandler({})).open(asked, timeout=60).read().decode()


def knows(port: int, topic: str) -> bool:
    all_topics = request(METADATA, 1, struct.pack(">i", -1))
    with connection(port, all_topics) as client, client.makefile("rb") as response:
        return text(topic) in response.read(int.from_bytes(response.read(4)))


def use(cluster: Cluster, topic: str, number: int) -> None:
    """A producer and a group that never come back."""
    name = f"client{number}"
    producer = Producer({**cluster.client, **({"transactional.id": name} if number % 2 else {"enable.idempotence": True})})
    if number % 2:
        # As with Kafka, librdkafka must abort its transaction if the coordinator does not know the topic yet.
        wait_for("all nodes to know the topic", lambda: all(knows(port, topic) for port in PORTS))
        producer.init_transactions(60)
        producer.begin_transaction()
    errors = []
    for target, key in itertools.product([topic, "lasting0", "lasting1", "lasting2"], range(30)):
        producer.produce(target, os.urandom(500), b"%d" % key, on_delivery=lambda error, _: errors.append(error))
    waiting = producer.flush(60)
    # The commit comes first, because only its error names the cause of a failed transaction.
    if number % 2:
        producer.commit_transaction(60)
    assert waiting == 0 and not any(errors), errors
    protocol = ["classic", "consumer"][number // 2 % 2]
    consumer = Consumer({**cluster.client, "group.id": name, "group.protocol": protocol, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic, f"lasting{number % 3}"])
    errors = [message.error() for message in consumer.consume(30, 60)]
    assert errors == [None] * 30, errors
    earlier_ms = int(time.time() * 1000) - 30_000
    found = consumer.offsets_for_times([TopicPartition("lasting0", partition, earlier_ms) for partition in range(3)], 60)
    assert all(one.error is None and one.offset >= 0 for one in found), found
    consumer.close()


def register(node: Node) -> int:
    """Returns the id of `SCHEMA`."""
    return json.loads(http(node, "/subjects/orders-value/versions", {"schema": json.dumps(SCHEMA)}, 9680))["id"]


class LastingClients:
    """Producers for the relay, a table and the link's source, and a member of a share group that rejects some records."""

    def __init__(self, cluster: Cluster) -> None:
        self.producers = {"relayed": Producer(cluster.client), "mirrored": Producer({**CLIENT, "bootstrap.servers": SOURCE})}
        self.orders, self.order = Producer(cluster.client), b"\0" + register(cluster.first).to_bytes(4) + b"\6tea"
        cluster.tool("kafka-configs", "--alter --group queue --add-config errors.deadletterqueue.topic.name=dlq.queue")
        self.member = ShareConsumer({**cluster.client, "group.id": "queue", "share.acknowledgement.mode": "explicit"})
        self.member.subscribe(["lasting2"])
        self.shared_records = 0

    def work(self) -> None:
        for topic, producer in self.producers.items():
            for partition in range(3):
                producer.produce(topic, os.urandom(20_000), partition=partition)
            producer.poll(0)
        for number in range(30):
            self.orders.produce("orders", self.order, partition=number % 3)
        self.orders.poll(0)
        for message in self.member.poll(0.1):
            if message.error() is None:
                self.shared_records += 1
                self.member.acknowledge(message, AcknowledgeType.ACCEPT if self.shared_records % 10 else AcknowledgeType.REJECT)


def operate(cluster: Cluster, node: Node) -> Sample:
    """The requests of an operator, the console, a serializer and a query engine. Returns the progress that they show."""
    for path in ["/tier/status", "/tier/usage", "/cluster/status", "/links", "/iceberg/v1/namespaces/kafka/tables"]:
        http(node, path)
    http(node, "/console/api/search", {"topic": "lasting0", "direction": "forward", "limit": 10, "max_bytes": 1 << 20, "max_seconds": 10})
    assert register(node) == 1
    tables = [status["table"] for status in json.loads(http(node, "/tier/tables")) if status["topic"] == "orders" and status["table"]]
    rows = sum(sum(table["end_offsets"].values()) for table in tables)
    return {"the table": rows, "dead letters": sum(cluster.offsets("dlq.queue", "latest"))}


def sample(cluster: Cluster, proxy: Proxy) -> tuple[Sample, Sample, Sample]:
    """The resources that must level off, the named pools, and the counters of the features."""
    points = proxy.objects("restore-points")
    flat = {"bucket MB": sum(proxy.objects().values()) / 1e6, "metadata kB": points[max(points)] / 1e3}
    pools, work = {}, dict.fromkeys(FEATURES, 0.0)
    for node in cluster.nodes:
        scrape = http(node, "/metrics")
        heap = {pool: float(value) / 1e6 for pool, value in HEAP.findall(scrape)}
        # A small upload leaves most of its reservation unused, which must not hide growth of the rest.
        flat[f"node {node.number} rest of the heap MB"] = heap.pop("rest") + heap.pop("uploads")
        flat[f"node {node.number} file descriptors"] = len(list(Path(f"/proc/{node.process.pid}/fd").iterdir()))
        pools |= {f"node {node.number} {pool} MB": megabytes for pool, megabytes in heap.items()}
        for feature, prefix in FEATURES.items():
            work[feature] += sum(float(line.split()[-1]) for line in scrape.splitlines() if line.startswith(prefix))
    return flat, pools, work


def quarters(samples: list[Sample]) -> dict[str, list[float]]:
    """The median of each quarter."""
    length = len(samples) // 4
    assert length, "the run is too short for four quarters"
    parts = [samples[start : start + length] for start in range(0, 4 * length, length)]
    return {name: [statistics.median(one[name] for one in part) for part in parts] for name in samples[0]}


def judge(samples: list[tuple[Sample, Sample, Sample]]) -> None:
    flat, pools, work = (quarters(list(kind)) for kind in zip(*samples, strict=True))
    for name, medians in (flat | {name: medians for name, medians in pools.items() if max(medians) >= 0.1}).items():
        measured(f"{name}: {', '.join(f'{median:.1f}' for median in medians)}")
    unused = [feature for feature, medians in work.items() if samples[-1][2][feature] <= medians[3]]
    assert not unused, f"not in use at the end: {unused}"
    rising = [name for name, medians in flat.items() if medians[3] > TOLERANCE * max(medians[1:3])]
    state = {name: medians for name, medians in pools.items() if not CACHES.search(name)}
    rising += [name for name, medians in state.items() if medians[3] > TOLERANCE * max(medians[1:3]) + POOL_ALLOWANCE_MB]
    assert all(min(medians) > 0 for medians in flat.values()), "the pools claim more than the whole heap"
    assert not rising, f"still rising: {rising}"


def soak(machine: Machine) -> None:
    proxy, samples, minutes = Proxy(), [], float(os.environ.get("MINUTES", "60"))
    disturbances = Disturbances(machine, proxy)
    source = machine.node(4, "log.retention.check.interval.ms=1000", host="127.0.0.1", voters=(4,)).start()
    source.create_topic("mirrored", "--partitions 3 --config segment.ms=5000 --config retention.ms=60000")
    cluster = proxy.cluster(machine, 3, PROPERTIES, disturbances.node_setup)
    admin = AdminClient(cluster.client)

    def create(topic: str, config: dict[str, str]) -> None:
        admin.create_topics([NewTopic(topic, 3, config=config)])[topic].result()

    for number, kind in enumerate(KINDS):
        create(f"lasting{number}", kind)
    create("relayed", {**TIERED, "strandline.relay.enable": "true"})
    create("orders", {**PARQUET, "strandline.table.json": "true"})
    create("dlq.queue", {**TIERED, "errors.deadletterqueue.group.enable": "true"})
    cluster.first.offload(HISTORY, 3)
    sh(f"{STRANDLINE} link create old --topics mirrored --http 127.0.0.1:9641")
    bystander = soak_bystander.Bystander(machine, cluster)
    lasting, began = LastingClients(cluster), time.monotonic()
    # Each quarter has the same disturbances.
    disturbances.start(4 * max(1, round(minutes / 20)), 60 * minutes)
    for number in itertools.takewhile(lambda _: time.monotonic() < began + 60 * minutes, itertools.count()):
        # A late round is not made up for. Resources follow the load, so a faster last quarter would look like a leak.
        round_ends = time.monotonic() + SECONDS
        create(f"t{number}", KINDS[number % len(KINDS)])
        use(cluster, f"t{number}", number)
        lasting.work()
        if number >= TOPICS:
            admin.delete_topics([f"t{number - TOPICS}"])[f"t{number - TOPICS}"].result()
        if number % 5 == 4:
            bystander.require_running()
            progress = operate(cluster, cluster.nodes[number % 3])
            flat, pools, work = sample(cluster, proxy)
            samples.append((flat, pools, work | progress | {"the share group": lasting.shared_records}))
            print(f"{time.monotonic() - began:.0f} s", flat, {name: value for name, value in pools.items() if value >= 1}, flush=True)
        time.sleep(max(0, round_ends - time.monotonic()))
    measured(f"{number + 1} topics, producers and groups; the medians of each quarter:")
    disturbances.finish()
    failures = []
    for check in [lambda: judge(samples), lambda: bystander.judge(disturbances.at), lambda: judge_warnings(cluster, minutes)]:
        try:
            check()
        except (AssertionError, TimeoutError) as failure:
            failures.append(failure)
    if failures:
        raise ExceptionGroup("the soak has failed", failures)


main(soak)
