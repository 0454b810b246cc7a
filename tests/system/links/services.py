"""Applications with default clients, and a ledger of the records that they have written and read."""

import collections
import itertools
import threading
import time

from confluent_kafka import KafkaException

RECORD_BYTES = 500


class Ledger:
    def __init__(self):
        # The acknowledged, committed values of each partition, in order.
        self.written = collections.defaultdict(list)
        # The values that each group has processed, by group and partition.
        self.read = collections.defaultdict(list)
        self.errors = []

    def acknowledge(self, error, message):
        if error:
            self.errors.append(f"a write to {message.topic()} has failed: {error}")
        else:
            self.written[message.topic(), message.partition()].append(message.value())

    def unread(self, service):
        """The number of records after the last one that the group has read, in all its partitions."""
        count = 0
        for partition in service.partitions:
            written, read = self.written[partition], self.read[service.group, partition]
            count += len(written) - (written.index(read[-1]) + 1 if read and read[-1] in written else 0)
        return count

    def differences(self, services):
        """The partitions in which a group has not read exactly the written records, once and in order."""
        found = {}
        for service in services:
            for partition in service.partitions:
                written, read = self.written[partition], self.read[service.group, partition]
                if read != written:
                    found[service.group, partition] = {
                        "skipped": len(set(written) - set(read)),
                        "repeated": len(read) - len(set(read)),
                        "never written": len(set(read) - set(written)),
                    }
        return found


class Application:
    """Runs `run(side)` in a thread. Each start has new clients, like a restarted process."""

    def __init__(self, ledger):
        self.ledger, self.stopping, self.thread = ledger, threading.Event(), None

    def start(self, side):
        def run():
            try:
                self.run(side)
            except (KafkaException, AssertionError) as error:
                self.ledger.errors.append(f"{self} on {side.name}: {error!r}")

        self.stopping.clear()
        self.thread = threading.Thread(target=run, daemon=True)
        self.thread.start()

    def run(self, side):
        raise NotImplementedError


def stop(applications):
    for application in applications:
        application.stopping.set()
    for application in applications:
        application.thread.join(90)
        assert not application.thread.is_alive(), f"{application} does not stop"
        assert not application.ledger.errors, application.ledger.errors[:5]


def value_of(partition, label):
    return f"{partition[0]}-{partition[1]} {label} ".encode().ljust(RECORD_BYTES, b"x")


class Feeder(Application):
    """A plain producer. `intervals` has the seconds between two records of each partition."""

    def __init__(self, ledger, intervals):
        super().__init__(ledger)
        self.intervals, self.numbers = intervals, itertools.count()

    def __str__(self):
        return f"the producer of {next(iter(self.intervals))[0]}"

    def run(self, side):
        producer, now = side.producer(), time.monotonic()
        # The first records are spread over an interval.
        due = {key: now + interval * index / len(self.intervals) for index, (key, interval) in enumerate(self.intervals.items())}
        while not self.stopping.wait(0.1):
            now = time.monotonic()
            for partition, interval in self.intervals.items():
                if due[partition] <= now:
                    due[partition] = now + interval
                    value = value_of(partition, next(self.numbers))
                    producer.produce(partition[0], value, partition=partition[1], on_delivery=self.ledger.acknowledge)
            producer.poll(0)
        assert producer.flush(60) == 0


class Service(Application):
    """A group of one consumer, which commits automatically and as it stops. With `output`, each record is written to that topic."""

    def __init__(self, ledger, group, partitions, output=None):
        super().__init__(ledger)
        self.group, self.partitions, self.output = group, partitions, output

    def __str__(self):
        return f"group {self.group}"

    def batches(self, consumer):
        consumer.subscribe(sorted({topic for topic, _ in self.partitions}))
        while not self.stopping.is_set():
            messages = consumer.consume(1000, 0.5)
            assert not any(message.error() for message in messages), [message.error() for message in messages if message.error()]
            if messages:
                yield messages

    def note(self, messages):
        for message in messages:
            self.ledger.read[self.group, (message.topic(), message.partition())].append(message.value())

    def run(self, side):
        consumer, producer = side.consumer(self.group), side.producer() if self.output else None
        for messages in self.batches(consumer):
            if self.output:
                for message in messages:
                    producer.produce(self.output, message.value(), partition=message.partition(), on_delivery=self.ledger.acknowledge)
                assert producer.flush(60) == 0
            self.note(messages)
        consumer.close()


class TransactionalService(Service):
    """Commits its output and its offsets together. An aborted transaction precedes every fourth batch."""

    def run(self, side):
        consumer = side.consumer(self.group, {"enable.auto.commit": False})
        producer = side.producer({"transactional.id": self.group})
        producer.init_transactions(60)
        for number, messages in enumerate(self.batches(consumer)):
            if number % 4 == 0:
                producer.begin_transaction()
                producer.produce(self.output, b"aborted", partition=0)
                assert producer.flush(60) == 0
                producer.abort_transaction(60)
            producer.begin_transaction()
            for message in messages:
                producer.produce(self.output, message.value(), partition=message.partition())
            producer.send_offsets_to_transaction(consumer.position(consumer.assignment()), consumer.consumer_group_metadata(), 60)
            producer.commit_transaction(60)
            for message in messages:
                self.ledger.written[self.output, message.partition()].append(message.value())
            self.note(messages)
        consumer.close()
