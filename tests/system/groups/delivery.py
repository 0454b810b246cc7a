"""Share and consumer groups neither starve nor skip a record.

Usage: delivery.py DIRECTORY CASE
"""

import collections
import json
import sys
import time

from cluster import main, measured
from confluent_kafka import AcknowledgeType, Consumer, Producer, TopicPartition
from machine import wait_for
from workers import Worker, configure, lag, start, write

EARLIEST = "share.auto.offset.reset=earliest"


def texts(numbers):
    return sorted(map(str, numbers))


def fairness(machine):
    cluster = start(machine, 1)
    for partitions in (2, 3, 4):
        name = f"t{partitions}"
        cluster.create(name, partitions)
        configure(cluster, EARLIEST, group=name)
        for partition in range(partitions):
            write(cluster, name, [partition] * 2000, partition)
        worker = Worker(cluster, [name], 10, name)
        worker.work_until("all partitions", lambda worker=worker, partitions=partitions: len(set(worker.accepted)) == partitions)
        counts = collections.Counter(worker.take(1200))
        measured(f"deliveries of {partitions} partitions: {sorted(counts.values())}")
        assert min(counts[str(partition)] for partition in range(partitions)) >= 0.8 * 1200 / partitions


def added(machine):
    cluster = start(machine, 3)
    cluster.create("t", 1)
    write(cluster, "t", ["before the group"])
    worker = Worker(cluster, ["t", "later"])
    worker.work_until("a start offset", lambda: worker.work() or lag(cluster) == 0)
    cluster.tool("kafka-topics", "--alter --topic t --partitions 2")
    write(cluster, "t", range(100), 1)
    cluster.create("later", 1)
    write(cluster, "later", range(100, 200))
    assert sorted(worker.take(200)) == texts(range(200))


def reset(machine):
    cluster = start(machine, 3)
    cluster.create("t", 3)
    configure(cluster, EARLIEST)
    for partition in range(3):
        write(cluster, "t", range(100 * partition, 100 * partition + 100), partition)
    worker = Worker(cluster, ["t"])
    for change in ("--reset-offsets --to-earliest --execute", "--delete-offsets", None):
        assert sorted(worker.take(300)) == texts(range(300))
        if change:
            worker.leave()
            cluster.tool("kafka-share-groups", f"--group g --topic t {change}")
            worker.consumer.subscribe(["t"])


def unclean(machine):
    """The new log ends below the group's start, and then above it."""
    cluster = start(machine, 3)
    _, old, new = cluster.nodes
    sizes = {"short": 500, "long": 2000}

    def describes(text):
        return all(text in cluster.tool("kafka-topics", f"--describe --topic {topic}") for topic in sizes)

    for topic in sizes:
        cluster.first.create_topic(topic, "--replica-assignment 2:3 --config min.insync.replicas=1")
        configure(cluster, EARLIEST, group=topic)
        write(cluster, topic, ["kept"] * 100)
    workers = {topic: Worker(cluster, [topic], group=topic) for topic in sizes}
    for worker in workers.values():
        worker.take(100)
    new.stop()
    for topic, worker in workers.items():
        write(cluster, topic, ["lost"] * 1000)
        worker.take(1000)
        worker.drain()
        worker.leave()
    old.stop()
    new.start()
    for topic in sizes:
        cluster.tool("kafka-leader-election", f"--election-type unclean --topic {topic} --partition 0")
    wait_for("the elections", lambda: describes("Leader: 3"))
    old.start()
    for topic, worker in workers.items():
        write(cluster, topic, range(sizes[topic]))
        wait_for("the lag of the new records", lambda topic=topic: lag(cluster, topic) == sizes[topic])
        worker.consumer.subscribe([topic])
        assert sorted(worker.take(sizes[topic])) == texts(range(sizes[topic]))


def poison(machine):
    """A worker fails on all records of a poll that has the poison record."""
    cluster = start(machine, 3)
    cluster.create("t", 6)
    for partition in range(6):
        write(cluster, "t", range(20 * partition, 20 * partition + 20), partition)

    def decide(_record, records):
        return AcknowledgeType.RELEASE if any(record.value() == b"47" for record in records) else AcknowledgeType.ACCEPT

    for limit in (2, 3, 5):
        configure(cluster, EARLIEST, f"share.delivery.count.limit={limit}", group=f"g{limit}")
        worker = Worker(cluster, ["t"], group=f"g{limit}")
        worker.take(1, decide)
        worker.drain(decide)
        assert sorted(worker.accepted) == texts(set(range(120)) - {47}), (limit, set(texts(range(120))) - set(worker.accepted))


def state_size(machine):
    """One record is held, and each further record has a commit of its own. Kafka 4.3.1 needs 150 bytes or more."""
    cluster = start(machine, 1, "group.share.max.record.lock.duration.ms=600000\ngroup.share.record.lock.duration.ms=600000")

    def state_bytes():
        report = json.loads(cluster.tool("kafka-log-dirs", "--describe --topic-list __share_group_state").splitlines()[-1])
        return sum(partition["size"] for log_dir in report["brokers"][0]["logDirs"] for partition in log_dir["partitions"])

    def in_turn(record, _records):
        return AcknowledgeType.REJECT if record.offset() % 2 else AcknowledgeType.ACCEPT

    for kind, count in (("plain", 190), ("plain", 1900), ("transactions", 90), ("transactions", 900)):
        topic, group = f"{kind}{count}", f"{kind[0]}{count}"
        cluster.create(topic, 1)
        configure(cluster, EARLIEST, "share.isolation.level=read_committed", group=group)
        write(cluster, topic, ["held"])
        holder = Worker(cluster, [topic], group=group)
        wait_for("the held record", lambda holder=holder: len(holder.consumer.poll(0.2)))
        if kind == "plain":
            write(cluster, topic, range(count), options={"batch.num.messages": 1})
        else:
            producer = Producer(cluster.client | {"transactional.id": topic, "linger.ms": 0})
            producer.init_transactions()
            for number in range(count):
                producer.begin_transaction()
                producer.produce(topic, str(number), partition=0)
                producer.commit_transaction()
        before, worker = state_bytes(), Worker(cluster, [topic], 1, group)
        worker.work_until("all records", lambda worker=worker, count=count: sum(map(len, worker.values.values())) == count, in_turn, 300)
        each = (state_bytes() - before) / count
        measured(f"{count} records, {kind}: {each:.0f} bytes of state for each")
        assert 0 < each <= 150


def offset_retention(machine):
    cluster = start(machine, 1, "offsets.retention.minutes=1\noffsets.retention.check.interval.ms=200")
    cluster.create("t", 1)
    write(cluster, "t", ["only"])
    options = cluster.client | {"group.id": "c", "group.protocol": "consumer", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    member = Consumer(options)
    member.subscribe(["t"])
    member.commit(member.poll(30), asynchronous=False)
    assert member.poll(65) is None
    left_at = time.monotonic()
    member.close()
    observer = Consumer(options)
    wait_for("the expiry", lambda: observer.committed([TopicPartition("t", 0)], 10)[0].offset < 0, 120)
    assert time.monotonic() - left_at >= 60


CASES = {case.__name__: case for case in (fairness, added, reset, unclean, poison, state_size, offset_retention)}
main(CASES[sys.argv[2]])
