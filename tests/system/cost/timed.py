"""Produces records of 1 000 bytes at a fixed rate, ten to each partition in turn, and fails at the first error.

Prints the median, the 99th percentile and the maximum of the milliseconds from each record's due time to its acknowledgement.

Usage: PARTITIONS=N timed.py BOOTSTRAP TOPIC RECORDS_PER_SECOND UNMEASURED_SECONDS SECONDS tuned|default
"""

import os
import sys
import time

from confluent_kafka import Producer

bootstrap, topic = sys.argv[1:3]
rate, unmeasured, seconds = map(int, sys.argv[3:6])
tuned = {"linger.ms": 30} if sys.argv[6] == "tuned" else {}
producer = Producer({"bootstrap.servers": bootstrap, "log_level": 3, **tuned})
partitions = int(os.environ["PARTITIONS"])
producer.list_topics(topic, 30)
value, latencies, began = os.urandom(1000), [], time.monotonic()


def note(error, due):
    assert error is None, error
    if due >= began + unmeasured:
        latencies.append((time.monotonic() - due) * 1000)


for number in range(rate * (unmeasured + seconds)):
    due = began + number / rate
    while (left := due - time.monotonic()) > 0:
        producer.poll(max(left, 0.001))
    producer.produce(topic, value, partition=number // 10 % partitions, on_delivery=lambda error, _, due=due: note(error, due))
    if number % 100 == 0:
        producer.poll(0)
assert producer.flush(120) == 0
latencies.sort()
print(latencies[len(latencies) // 2], latencies[len(latencies) * 99 // 100], latencies[-1])
