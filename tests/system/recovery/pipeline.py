"""Feeds one partition of `input`, and copies it to three topics exactly once. Prints each acknowledgement as JSON.

Usage: pipeline.py CLIENT_SETTINGS PARTITION
"""

import json
import os
import random
import sys
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

CLIENT, PARTITION = json.loads(sys.argv[1]), int(sys.argv[2])


def note(**fields):
    print(json.dumps({**fields, "time_ms": time.time() * 1000}), flush=True)


def delivered(error, message):
    if error is None:
        note(place=[message.topic(), message.partition(), message.offset()], value=message.value().decode())


def process(feeder, consumer):
    producer = Producer({**CLIENT, "transactional.id": f"copy-{PARTITION}", "on_delivery": delivered})
    producer.init_transactions(30)
    committed = max(consumer.committed([TopicPartition("input", PARTITION)], 30)[0].offset, 0)
    consumer.assign([TopicPartition("input", PARTITION, committed)])
    while True:
        for _ in range(10):
            feeder.produce("input", os.urandom(100).hex(), partition=PARTITION)
        feeder.poll(0)
        messages = [message for message in consumer.consume(10, 0.1) if not message.error()]
        while messages:
            producer.begin_transaction()
            for message in messages:
                value = f"{PARTITION} {message.offset()} {message.value().decode()}"
                producer.produce("tiered", value, partition=random.randrange(3))
                producer.produce("untiered", value, partition=random.randrange(3))
                producer.produce("compacted", value, f"{PARTITION} {message.offset() % 25}")
            end = messages[-1].offset() + 1
            producer.send_offsets_to_transaction([TopicPartition("input", PARTITION, end)], consumer.consumer_group_metadata(), 30)
            if random.random() < 0.2:
                producer.flush(30)
                producer.abort_transaction(30)
            else:
                producer.commit_transaction(30)
                note(partition=PARTITION, committed=end)
                break


def main():
    feeder = Producer({**CLIENT, "enable.idempotence": True, "on_delivery": delivered, "batch.num.messages": 20})
    consumer = Consumer({**CLIENT, "group.id": "copy", "enable.auto.commit": False, "auto.offset.reset": "error"})
    while True:
        try:
            process(feeder, consumer)
        except KafkaException as error:
            print(error, file=sys.stderr)


main()
