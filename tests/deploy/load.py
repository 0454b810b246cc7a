"""A producer with acks=all that runs beside a change, and the comparison of its records afterwards."""

import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

PARTITIONS = 12


def client_settings(bootstrap, ca=None, password=None):
    settings = {"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500, "broker.address.ttl": 0}
    secured = {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "sasl.username": "admin", "sasl.password": password}
    return settings | (secured | {"ssl.ca.pem": ca} if ca else {})


class Load:
    """A record fails if it is not acknowledged within 20 s."""

    def __init__(self, settings, topic="load"):
        self.settings, self.topic = settings, topic
        self.acknowledged, self.failures = {}, []
        self.stopping = threading.Event()
        admin = AdminClient(settings)
        admin.create_topics([NewTopic(topic, PARTITIONS)])[topic].result(60)
        self.thread = threading.Thread(target=self.produce, daemon=True)
        self.thread.start()

    def delivered(self, error, record):
        if error:
            self.failures.append(error)
        else:
            self.acknowledged[record.partition(), record.offset()] = record.value()

    def produce(self):
        producer = Producer(self.settings | {"acks": "all", "enable.idempotence": True, "delivery.timeout.ms": 20_000})
        number = 0
        while not self.stopping.wait(0.03):
            producer.produce(self.topic, str(number).encode(), partition=number % PARTITIONS, on_delivery=self.delivered)
            producer.poll(0)
            number += 1
        self.failures += ["not delivered"] * producer.flush(30)

    def stop(self):
        self.stopping.set()
        self.thread.join()

    def verify(self, settings=None):
        """Every record was acknowledged, and the topic has exactly these, at their offsets."""
        self.stop()
        assert self.acknowledged and not self.failures, (len(self.acknowledged), len(self.failures), self.failures[:3])
        consumer = Consumer((settings or self.settings) | {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True})
        consumer.assign([TopicPartition(self.topic, number, OFFSET_BEGINNING) for number in range(PARTITIONS)])
        found, ended, deadline = {}, set(), time.monotonic() + 120
        while len(ended) < PARTITIONS and time.monotonic() < deadline:
            record = consumer.poll(1)
            if record is not None and not record.error():
                found[record.partition(), record.offset()] = record.value()
            elif record is not None and record.error().name() == "_PARTITION_EOF":
                ended.add(record.partition())
        consumer.close()
        assert found == self.acknowledged, f"{len(found)} records found, {len(self.acknowledged)} acknowledged"
        print(f"{len(found)} records acknowledged: 0 failed, 0 lost", flush=True)
