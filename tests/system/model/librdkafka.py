"""The client side of `tests/system/model/librdkafka`: transactions on a compacted, tiered topic.

`write` commits and aborts transactions until SIGTERM, and saves the committed records.
`read` compares a read_committed scan of the topic with the saved records.
"""

import argparse
import hashlib
import json
import random
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

TOPIC = "accounts"
PARTITIONS = 3
CODECS = ["none", "lz4", "zstd"]
DEADLINE_SECONDS = 120
SETTINGS = {
    "cleanup.policy": "compact",
    "remote.storage.enable": "true",
    "min.insync.replicas": "2",
    "segment.bytes": "1200000",
    "segment.ms": "2000",
    "local.retention.ms": "1000",
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": "1000",
}

# For each key, the digests of its committed values in order. None is a tombstone.
History = dict[str, list[str | None]]


def digest(value: bytes | None) -> str | None:
    return None if value is None else hashlib.sha256(value).hexdigest()[:24]


def succeeds(call: Callable[[float], object]) -> bool:
    """Repeats a transactional call while it is retriable. False: the transaction must abort."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        try:
            call(10)
        except KafkaException as exception:
            error = exception.args[0]
            if error.txn_requires_abort():
                return False
            if not error.retriable() or time.monotonic() > deadline:
                raise
        else:
            return True


def transact(bootstrap: str, codec: str, stop: threading.Event) -> History:
    """One producer. Its keys are its own, so their order is known."""
    rng = random.Random()
    producer = Producer(
        {
            "bootstrap.servers": bootstrap,
            "transactional.id": f"writer-{codec}",
            "compression.type": codec,
            "reconnect.backoff.max.ms": 500,
            "log_level": 2,
        }
    )
    if not succeeds(producer.init_transactions):
        raise RuntimeError("the producer cannot be initialised")
    history: History = {}
    committed = aborted = 0
    while not stop.wait(0.02):
        producer.begin_transaction()
        written = []
        for _ in range(rng.randint(1, 20)):
            key = f"{codec}-{rng.randrange(rng.choice([20, 2_000, 10**9]))}"
            value = None if rng.random() < 0.1 else rng.randbytes(rng.randint(12, 4_000))
            written.append((key, digest(value)))
            try:
                producer.produce(TOPIC, value, key)
            except KafkaException as exception:
                # An earlier record has failed, and the commit will say so.
                if exception.args[0].code() != KafkaError._STATE:
                    raise
        # An abort would drop the records that are not sent yet.
        producer.flush(DEADLINE_SECONDS)
        if rng.random() < 0.75 and succeeds(producer.commit_transaction):
            committed += 1
            for key, value_digest in written:
                history.setdefault(key, []).append(value_digest)
        elif succeeds(producer.abort_transaction):
            aborted += 1
        else:
            raise RuntimeError("a transaction cannot be aborted")
    print(f"{codec}: {committed} transactions committed, {aborted} aborted")
    return history


def write(bootstrap: str, path: Path) -> None:
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 2})
    topic = NewTopic(TOPIC, PARTITIONS, 3, config=SETTINGS)
    admin.create_topics([topic])[TOPIC].result(DEADLINE_SECONDS)
    history: History = {}
    with ThreadPoolExecutor(len(CODECS)) as pool:
        for part in pool.map(lambda codec: transact(bootstrap, codec, stop), CODECS):
            history.update(part)
    path.write_text(json.dumps(history))


def new_consumer(bootstrap: str, isolation_level: str) -> Consumer:
    """Keeps librdkafka's default of checking no CRC."""
    return Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "reader",
            "isolation.level": isolation_level,
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "error",
            "log_level": 2,
        }
    )


def end_offsets(bootstrap: str, isolation_level: str) -> list[int]:
    with closing(new_consumer(bootstrap, isolation_level)) as consumer:
        partitions = [TopicPartition(TOPIC, p) for p in range(PARTITIONS)]
        return [consumer.get_watermark_offsets(p, timeout=10)[1] for p in partitions]


def await_markers(bootstrap: str) -> None:
    """A commit returns before its markers are written: waits for the last stable offsets."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    state: object = None
    while time.monotonic() < deadline:
        try:
            stable = end_offsets(bootstrap, "read_committed")
            high_watermarks = end_offsets(bootstrap, "read_uncommitted")
        except KafkaException as exception:
            state = exception
        else:
            if stable == high_watermarks:
                return
            state = (stable, high_watermarks)
        time.sleep(0.2)
    raise RuntimeError(f"the last stable offsets do not reach the high watermarks: {state}")


def scan(bootstrap: str) -> History:
    """Reads every partition from its start to its last stable offset."""
    consumer = new_consumer(bootstrap, "read_committed")
    unfinished = set(range(PARTITIONS))
    consumer.assign([TopicPartition(TOPIC, p, OFFSET_BEGINNING) for p in unfinished])
    found: History = {}
    while unfinished:
        message = consumer.poll(DEADLINE_SECONDS)
        if message is None:
            raise RuntimeError(f"partitions {unfinished} make no progress")
        error = message.error()
        if error is None:
            key = (message.key() or b"").decode()
            found.setdefault(key, []).append(digest(message.value()))
        elif error.code() == KafkaError._PARTITION_EOF:
            unfinished -= {message.partition()}
        else:
            raise KafkaException(error)
    consumer.close()
    return found


def wrong_keys(written: History, found: History) -> list[str]:
    """A key is right if it has only committed values, in their order, and ends as it was left."""
    wrong = []
    for key in written.keys() | found.keys():
        expected, actual = written.get(key, []), found.get(key, [])
        remaining = iter(expected)
        in_order = all(value in remaining for value in actual)
        if not in_order or [None, *actual][-1] != [None, *expected][-1]:
            wrong.append(key)
    return sorted(wrong)


def read(bootstrap: str, path: Path) -> None:
    written: History = json.loads(path.read_text())
    await_markers(bootstrap)
    found = scan(bootstrap)
    wrong = wrong_keys(written, found)
    records = [sum(map(len, history.values())) for history in (found, written)]
    print(f"{len(written)} keys, {len(wrong)} wrong {wrong[:5]}")
    print(f"{records[0]} of {records[1]} committed records are left after compaction")
    if wrong or not written:
        sys.exit(1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=["write", "read"])
    parser.add_argument("bootstrap")
    parser.add_argument("history", type=Path)
    arguments = parser.parse_args()
    command = write if arguments.command == "write" else read
    command(arguments.bootstrap, arguments.history)


if __name__ == "__main__":
    main()
