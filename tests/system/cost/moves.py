"""The scale suite: the bytes that a replacement, a balance and a decommission copy, at 100 and 1 000 partitions.

Each leader still has its uploaded segments, which are ten times as large as its active one.

Usage: moves.py DIRECTORY
"""

import json
import shutil
import time
from collections.abc import Callable

from cluster import Cluster, main, measured, metric
from confluent_kafka.admin import AdminClient
from machine import STRANDLINE, Machine, page, sh, wait_for
from proxy import Proxy
from topics import write

FIRST_BYTE = 0.05
RECORD_BYTES = 10000
UPLOADED_RECORDS = 10
HTTP = "127.0.0.1:9641"
REPLICATED = "kafka_server_brokertopicmetrics_replicationbytesout_total"
PROPERTIES = "min.insync.replicas=1\nauto.leader.rebalance.enable=false\nlog.flush.interval.messages=1000000"
# Partitions and the brokers of their replicas.
Replicas = set[tuple[int, int]]


def value_of(partition: int, number: int) -> bytes:
    return f"{partition} {number} ".encode().ljust(RECORD_BYTES, b"x")


def append(cluster: Cluster, topic: str, partitions: int, numbers: range) -> None:
    write(cluster, topic, ((partition, None, value_of(partition, number)) for partition in range(partitions) for number in numbers))


def fill(cluster: Cluster, topic: str, partitions: int) -> None:
    cluster.create(topic, partitions, "remote.storage.enable=true")
    append(cluster, topic, partitions, range(UPLOADED_RECORDS))
    cluster.alter(topic, "segment.ms=100")
    uploaded = [UPLOADED_RECORDS - 1] * partitions
    poll("the uploads", lambda: cluster.offsets(topic, "latest-tiered") == uploaded)
    cluster.alter(topic, "segment.ms=86400000")
    append(cluster, topic, partitions, range(UPLOADED_RECORDS, UPLOADED_RECORDS + 1))
    assert cluster.offsets(topic, "earliest-local") == [0] * partitions


def poll(what: str, condition: Callable[[], bool]) -> None:
    def after_a_pause() -> bool:
        time.sleep(0.3)
        return condition()

    wait_for(what, after_a_pause, 600)


def settled_replicas(cluster: Cluster, topic: str) -> Replicas:
    """Waits until nothing moves, and each partition has three replicas in sync."""
    admin = AdminClient(cluster.client)
    replicas: Replicas = set()

    def is_settled() -> bool:
        partitions = admin.list_topics(topic, 60).topics[topic].partitions.values()
        replicas.clear()
        replicas.update((partition.id, broker) for partition in partitions for broker in partition.isrs)
        operations = json.loads(page(f"http://{HTTP}/cluster/operations"))
        return not operations["balancing"] and not operations["moves"] and len(replicas) == 3 * len(partitions)

    poll("full ISRs", is_settled)
    return replicas


def measure(cluster: Cluster, proxy: Proxy, topic: str, title: str, kept: Replicas, job: Callable[[], object]) -> Replicas:
    """`kept` are the replicas that have their records before the job."""
    running = [node for node in cluster.nodes if node.process and node.process.poll() is None]
    before = sum(metric(node, REPLICATED) for node in running)
    proxy.counts.clear()
    proxy.delay = lambda _number: FIRST_BYTE
    began = time.monotonic()
    job()
    replicas = settled_replicas(cluster, topic)
    seconds = time.monotonic() - began
    proxy.delay = lambda _number: 0
    added = len(replicas - kept)
    share = (sum(metric(node, REPLICATED) for node in cluster.nodes) - before) / (added * RECORD_BYTES)
    requests = proxy.counts["get"] / added
    measured(
        f"{topic}, {title}: {added} replicas in {seconds:.1f} s, {share:.2f} of the bytes that are not uploaded, "
        f"{requests:.1f} GETs and HEADs each"
    )
    assert 1 <= share <= 1.2
    assert requests <= 5
    return replicas


def run(cluster: Cluster, proxy: Proxy, partitions: int) -> None:
    topic, replaced, spare = f"moved-{partitions}", cluster.nodes[2], cluster.nodes[3]
    fill(cluster, topic, partitions)
    replicas = settled_replicas(cluster, topic)
    replaced.stop()
    shutil.rmtree(replaced.directory / "logs")
    kept = {(partition, broker) for partition, broker in replicas if broker != replaced.number}
    replicas = measure(cluster, proxy, topic, "replacement", kept, replaced.start)
    replicas = measure(cluster, proxy, topic, "decommission", replicas, lambda: operate(f"decommission {spare.number}"))
    spare.stop()
    shutil.rmtree(spare.directory / "logs")
    spare.start()
    measure(cluster, proxy, topic, "balance", replicas, lambda: operate("balance"))
    expected = [value_of(partition, number) for partition in range(partitions) for number in range(UPLOADED_RECORDS + 1)]
    assert [message.value() for message in cluster.read(topic, partitions)] == expected
    cluster.tool("kafka-topics", f"--delete --topic {topic}")


def operate(command: str) -> str:
    return sh(f"timeout 600 {STRANDLINE} cluster {command} --http {HTTP}")


def moves(machine: Machine) -> None:
    proxy = Proxy()
    cluster = proxy.cluster(machine, 3, PROPERTIES)
    spare = machine.node(4, "", "127.0.0.1", [1, 2, 3])
    text = cluster.first.config.read_text()
    for own, other in [("node.id=1", "node.id=4"), ("broker,controller", "broker"), (",CONTROLLER://:9201", ""), ("/node1/", "/node4/")]:
        text = text.replace(own, other)
    for port in (9091, 9101, 9641):
        text = text.replace(f":{port}", f":{port + 3}")
    spare.config.write_text(text)
    cluster.nodes.append(spare.start())
    for partitions in (100, 1000):
        run(cluster, proxy, partitions)


main(moves)
