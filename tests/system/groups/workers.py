"""librdkafka's share consumer, and the commands that the cases of share groups have in common."""

import time

from cluster import Cluster
from confluent_kafka import AcknowledgeType, KafkaException, Producer, ShareConsumer
from machine import wait_for

PROPERTIES = """
share.coordinator.state.topic.num.partitions=3
group.share.min.heartbeat.interval.ms=200
group.share.heartbeat.interval.ms=200
group.share.assignment.interval.ms=0
"""


def start(machine, size, properties=""):
    return Cluster(machine, size, PROPERTIES + properties).start()


def configure(cluster, *settings, group="g"):
    cluster.tool("kafka-configs", f"--alter --entity-type groups --entity-name {group} --add-config {','.join(settings)}")


def write(cluster, topic, values, partition=0, options=None):
    errors = []
    producer = Producer(cluster.client | {"batch.num.messages": 10, "enable.idempotence": True} | (options or {}))
    for value in values:
        producer.produce(topic, str(value), key=str(value)[:8], partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0
    assert not any(errors), errors


def lag(cluster, group="g"):
    """None while a partition has no known lag, or the group does not exist yet."""
    if group not in cluster.tool("kafka-share-groups", "--list").split():
        return None
    rows = [line.split() for line in cluster.tool("kafka-share-groups", f"--describe --group {group}").splitlines()]
    lags = [row[-1] for row in rows if row[:1] == [group]]
    return sum(map(int, lags)) if lags and all(map(str.isdigit, lags)) else None


def accept(_record, _records):
    return AcknowledgeType.ACCEPT


def reject(_record, _records):
    return AcknowledgeType.REJECT


class Worker:
    def __init__(self, cluster, topics, records=500, group="g"):
        options = {"group.id": group, "share.acknowledgement.mode": "explicit", "max.poll.records": records}
        self.cluster, self.group = cluster, group
        self.consumer = ShareConsumer(cluster.client | options | {"topic.metadata.refresh.interval.ms": 1000})
        self.consumer.subscribe(topics)
        # The value of each delivery, by its acknowledgement.
        self.values = {kind: [] for kind in (AcknowledgeType.ACCEPT, AcknowledgeType.REJECT, AcknowledgeType.RELEASE)}
        self.accepted = self.values[AcknowledgeType.ACCEPT]

    def work(self, decide=accept):
        try:
            records = list(self.consumer.poll(0.2))
            for record in records:
                kind = decide(record, records)
                self.consumer.acknowledge(record, kind)
                self.values[kind].append((record.value() or b"").decode())
            if records:
                self.consumer.commit_sync(15)
        except KafkaException as error:
            print(error, flush=True)
            time.sleep(0.1)

    def work_until(self, what, is_done, decide=accept, seconds=90):
        deadline = time.monotonic() + seconds
        while not is_done():
            assert time.monotonic() < deadline, f"{what}: {({kind: len(values) for kind, values in self.values.items()})}"
            self.work(decide)

    def take(self, count, decide=accept, kind=AcknowledgeType.ACCEPT):
        """Returns the values of the next deliveries that get `kind`."""
        before = len(self.values[kind])
        self.work_until(f"{count} records", lambda: len(self.values[kind]) >= before + count, decide)
        return self.values[kind][before:]

    def drain(self, decide=accept):
        def is_drained():
            before = sum(map(len, self.values.values()))
            self.work(decide)
            return before == sum(map(len, self.values.values())) and lag(self.cluster, self.group) == 0

        self.work_until("lag 0", is_drained, decide, 300)

    def leave(self):
        self.consumer.unsubscribe()
        wait_for("an empty group", self.is_group_empty)

    def is_group_empty(self):
        return "Empty" in self.cluster.tool("kafka-share-groups", f"--describe --group {self.group} --state")
