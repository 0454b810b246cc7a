"""Consumers with librdkafka's default settings read a topic whose values begin with their partition and their number.

Usage: replay.py BOOTSTRAP TOPIC PARTITIONS RECORDS_PER_PARTITION CONSUMERS
"""

import struct
import sys
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, TopicPartition

bootstrap, topic = sys.argv[1:3]
partitions, records, consumers = map(int, sys.argv[3:])


def replay(member):
    read = dict.fromkeys(range(member % partitions, partitions, consumers), 0)
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in read])
    left = len(read) * records
    while left:
        for message in consumer.consume(min(left, 1000), 1):
            assert struct.unpack_from(">II", message.value()) == (message.partition(), read[message.partition()]), message.error()
            read[message.partition()] += 1
            left -= 1
    consumer.close()


list(ThreadPoolExecutor(consumers).map(replay, range(consumers)))
