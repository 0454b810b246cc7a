"""Writes three transactions of one record each, and aborts the second. Usage: aborted.py BOOTSTRAP TOPIC"""

import sys

from confluent_kafka import Producer

bootstrap, topic = sys.argv[1:]
producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic})
producer.init_transactions(60)
for value in ("first", "aborted", "last"):
    producer.begin_transaction()
    producer.produce(topic, value)
    producer.flush(60)
    (producer.abort_transaction if value == "aborted" else producer.commit_transaction)(60)
