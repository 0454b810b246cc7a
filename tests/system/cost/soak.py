"""An accelerated soak on three nodes: topics, producers and groups come and go, and every resource must level off.

Usage: soak.py DIRECTORY      # for MINUTES (60)
"""

import itertools
import os
import statistics
import time
from pathlib import Path

from cluster import INTERVAL, main, measured
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from proxy import Proxy
from topics import heap_megabytes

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
log.segment.delete.delay.ms=1000
log.cleaner.backoff.ms=1000
log.cleaner.delete.retention.ms=10000
log.cleaner.max.compaction.lag.ms=20000
producer.id.expiration.ms=30000
producer.id.expiration.check.interval.ms=5000
transactional.id.expiration.ms=30000
transaction.remove.expired.transaction.cleanup.interval.ms=5000
offsets.retention.minutes=1
offsets.retention.check.interval.ms=5000
group.initial.rebalance.delay.ms=0
"""
TIERED = {"remote.storage.enable": "true", "segment.ms": "5000", "local.retention.ms": "5000", "retention.ms": "60000"}
KINDS = [TIERED, {**TIERED, "cleanup.policy": "compact"}, {"segment.ms": "5000", "retention.ms": "30000"}]
TOPICS = 20
SECONDS = 2


def use(cluster, topic, number):
    """A producer and a group that never come back."""
    name = f"client{number}"
    producer = Producer({**cluster.client, **({"transactional.id": name} if number % 2 else {"enable.idempotence": True})})
    if number % 2:
        producer.init_transactions(60)
        producer.begin_transaction()
    for target, key in itertools.product([topic, "lasting0", "lasting1", "lasting2"], range(30)):
        producer.produce(target, os.urandom(500), b"%d" % key)
    assert producer.flush(60) == 0
    if number % 2:
        producer.commit_transaction(60)
    protocol = ["classic", "consumer"][number // 2 % 2]
    consumer = Consumer({**cluster.client, "group.id": name, "group.protocol": protocol, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic, f"lasting{number % 3}"])
    assert not any(message.error() for message in consumer.consume(30, 60))
    consumer.close()


def sample(cluster, proxy):
    points = proxy.objects("restore-points")
    found = {"bucket MB": sum(proxy.objects().values()) / 1e6, "metadata kB": points[max(points)] / 1e3}
    for node in cluster.nodes:
        found[f"node {node.number} heap MB"] = heap_megabytes(node)
        found[f"node {node.number} file descriptors"] = len(list(Path(f"/proc/{node.process.pid}/fd").iterdir()))
    return found


def soak(machine):
    proxy, samples = Proxy(), []
    cluster = proxy.cluster(machine, 3, PROPERTIES)
    admin, began = AdminClient(cluster.client), time.monotonic()

    def create(topic, number):
        admin.create_topics([NewTopic(topic, 3, config=KINDS[number % 3])])[topic].result()

    for number in range(3):
        create(f"lasting{number}", number)
    for number in itertools.takewhile(lambda _: time.monotonic() < began + 60 * float(os.environ.get("MINUTES", "60")), itertools.count()):
        create(f"t{number}", number)
        use(cluster, f"t{number}", number)
        if number >= TOPICS:
            admin.delete_topics([f"t{number - TOPICS}"])[f"t{number - TOPICS}"].result()
        if number % 5 == 4:
            samples.append(sample(cluster, proxy))
            print(f"{time.monotonic() - began:.0f} s", samples[-1], flush=True)
        time.sleep(max(0, began + (number + 1) * SECONDS - time.monotonic()))
    measured(f"{number + 1} topics, producers and groups; the medians of each quarter:")
    length, rising = len(samples) // 4, []
    for name in samples[0]:
        quarters = [statistics.median(one[name] for one in samples[start : start + length]) for start in range(0, 4 * length, length)]
        measured(f"{name}: {', '.join(f'{median:.1f}' for median in quarters)}")
        rising += [name] if quarters[3] > 1.05 * max(quarters[:3]) else []
    assert not rising, rising


main(soak)
