"""Writes records of every shape, in interleaved transactions and outside them, and remembers them."""

import itertools
import json
import random
import time

from confluent_kafka import Producer
from parquet_readers import Record, place_of

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]


class Writer:
    def __init__(self, cluster, topic, partitions, seed):
        self.cluster = cluster
        self.topic = topic
        self.partitions = partitions
        self.random = random.Random(seed)
        self.committed = []
        self.aborted = []

    def records(self, isolation):
        return sorted(self.committed + (self.aborted if isolation == "read_uncommitted" else []), key=place_of)

    def key(self):
        return self.random.choice([None, b"", self.random.randbytes(8), b"user-%d" % self.random.randrange(50)])

    def value(self):
        text = json.dumps({"amount": self.random.randrange(10**6), "city": "Zürich 東京 🌊", "note": "ab" * 40}, ensure_ascii=False)
        text = text.encode()
        # A zero byte begins a schema id. UTF-8 has no surrogates.
        return self.random.choice([text, text, text, None, b"", self.random.randbytes(120), b"\0text", b"a\0b", b"\xed\xa0\x80"])

    def headers(self):
        trace = ("trace", self.random.randbytes(8))
        return self.random.choice([[], [], [trace], [("null", None)], [("twice", b"1"), ("twice", b""), ("größe", None), trace]])

    def send(self, producer, count, value=None):
        """Returns the acknowledged records."""
        reports = []
        for number in range(count):
            key = self.key()
            content = value or self.value()
            headers = self.headers()
            sent = (key, content, tuple((name.encode(), data) for name, data in headers))
            # Timestamps also go backwards.
            timestamp_ms = int(time.time() * 1000) - self.random.randrange(50)

            def note(error, message, sent=sent):
                reports.append(error or Record(self.topic, message.partition(), message.offset(), message.timestamp()[1], *sent))

            producer.produce(self.topic, content, key, number % self.partitions, note, timestamp=timestamp_ms, headers=headers)
        assert producer.flush(120) == 0 and len(reports) == count
        assert all(isinstance(report, Record) for report in reports), reports
        return reports

    def producer(self, codec, settings=None):
        return Producer({**self.cluster.client, "enable.idempotence": True, "compression.type": codec, **(settings or {})})

    def interleave(self, codecs, count):
        """Each codec has a plain and a transactional producer. Two transactions overlap at a time, with each pair of outcomes."""
        plain = itertools.cycle([self.producer(codec) for codec in codecs])
        producers = [self.producer(codec, {"transactional.id": f"{self.topic}-{number}"}) for number, codec in enumerate(codecs)]
        for producer in producers:
            producer.init_transactions(120)
        pairs = itertools.cycle(itertools.pairwise([*producers, producers[0]]))
        outcomes = itertools.cycle(itertools.product(["commit", "abort"], repeat=2))
        for pair, outcome in itertools.islice(zip(pairs, outcomes, strict=False), max(4, len(codecs))):
            sent = [[], []]
            for producer in pair:
                producer.begin_transaction()
            for size in (count, self.partitions):
                for producer, records in zip(pair, sent, strict=True):
                    records += self.send(producer, size)
                self.committed += self.send(next(plain), size)
            for producer, records, end in zip(pair, sent, outcome, strict=True):
                getattr(producer, f"{end}_transaction")(120)
                (self.committed if end == "commit" else self.aborted).extend(records)

    def plain(self, codec, count, value=None):
        self.committed += self.send(self.producer(codec), count, value)
