"""Dead-letter topics of share groups.

Usage: dead_letters.py DIRECTORY CASE
"""

import re
import subprocess
import sys

from cluster import main, measured, metric
from confluent_kafka import AcknowledgeType, Consumer, TopicPartition
from machine import wait_for
from workers import Worker, configure, lag, reject, start, write

KEY = "errors.deadletterqueue"
ENABLED = f"{KEY}.group.enable=true"
SETTINGS = ("share.auto.offset.reset=earliest", f"{KEY}.topic.name=dlq.t", f"{KEY}.copy.record.enable=true")
REJECT = AcknowledgeType.REJECT


def letters(cluster, topic="dlq.t"):
    """The headers of each dead letter without their prefix, with its key and its value."""
    consumer, found = Consumer(cluster.client | {"group.id": "reader", "enable.auto.commit": False}), []
    ends = cluster.offsets(topic, "latest")
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(len(ends))])
    while len(found) < sum(ends):
        record = consumer.poll(30)
        headers = {name.removeprefix("__dlq.errors."): value.decode() for name, value in record.headers()}
        found.append(headers | {"key": record.key(), "value": record.value()})
    consumer.close()
    return found


def await_report(cluster, words):
    wait_for(f"the report {words!r}", lambda: any(words in node.log() for node in cluster.nodes), 90)
    assert sum(metric(node, "strandline_share_dead_letters_blocked") for node in cluster.nodes) > 0


def assert_refused(cluster, setting, words):
    command = [cluster.first.binary, "kafka-configs", "--bootstrap-server", cluster.first.address]
    done = subprocess.run([*command, "--alter", "--group", "g", "--add-config", setting], capture_output=True, text=True, check=False)
    assert done.returncode != 0
    assert words in done.stdout + done.stderr, done


def causes(machine):
    cluster = start(machine, 3, f"{KEY}.auto.create.topics.enable=true")
    cluster.create("t", 1)
    write(cluster, "t", ["good", "rejected", "poison"])
    kinds = {b"good": AcknowledgeType.ACCEPT, b"rejected": REJECT, b"poison": AcknowledgeType.RELEASE}
    for group, settings in (("copies", SETTINGS), ("points", SETTINGS[:2])):
        configure(cluster, *settings, group=group)
        worker = Worker(cluster, ["t"], group=group)
        worker.take(1, lambda record, _: kinds[record.value()])
        worker.drain(lambda record, _: kinds[record.value()])
    expected = [
        {"topic": "t", "partition": "0", "offset": offset, "group": group, "delivery.count": count, "message": message}
        | dict.fromkeys(("key", "value"), value if group == "copies" else None)
        for group in ("copies", "points")
        for offset, count, message, value in (
            ("1", "1", "Offset rejected by client.", b"rejected"),
            ("2", "5", "Offset delivery count exceeded the threshold.", b"poison"),
        )
    ]
    assert letters(cluster) == expected, letters(cluster)

    configure(cluster, *SETTINGS, group="again")
    worker = Worker(cluster, ["dlq.t"], group="again")
    worker.take(len(expected), reject, REJECT)
    worker.drain(reject)
    assert len(letters(cluster)) == len(expected), "a dead letter has got a dead letter"


def unwritable(machine):
    """The records leave the disk and all brokers crash while the dead letters wait. No member returns."""
    cluster = start(machine, 3, "share.coordinator.state.topic.prune.interval.ms=1000")
    cluster.create("t", 1, "remote.storage.enable=true segment.bytes=1048576 local.retention.bytes=1")
    values = [f"{number:08}" * 500 for number in range(900)]
    write(cluster, "t", values)
    assert_refused(cluster, f"{KEY}.topic.name=t", "must start with dlq.")
    configure(cluster, *SETTINGS)
    worker = Worker(cluster, ["t"])
    worker.take(len(values), reject, REJECT)
    await_report(cluster, "The topic does not exist")
    cluster.create("dlq.t", 2, "max.message.bytes=100")
    await_report(cluster, f"lacks {ENABLED}")
    wait_for("remote records", lambda: cluster.offsets("t", "earliest-local")[0] > 0)
    worker.leave()
    worker.consumer.close()
    cluster.kill()
    cluster.start()
    cluster.alter("dlq.t", ENABLED)
    await_report(cluster, "MessageTooLarge")
    assert lag(cluster) == len(values)
    cluster.alter("dlq.t", "max.message.bytes=100000")
    wait_for("lag 0", lambda: lag(cluster) == 0)
    assert [letter["value"].decode() for letter in letters(cluster)] == values
    wait_for("no report", lambda: not any(metric(node, "strandline_share_dead_letters_blocked") for node in cluster.nodes))


def large(machine):
    """Only compression keeps the first record below the limit. DeleteRecords removes a record whose dead letter waits."""
    cluster = start(machine, 1)
    cluster.create("t", 1)
    write(cluster, "t", ["deleted", "x" * 3000000], options={"compression.type": "gzip", "message.max.bytes": 5000000})
    configure(cluster, *SETTINGS)
    worker = Worker(cluster, ["t"])
    worker.take(2, reject, REJECT)
    offsets = machine.directory / "offsets.json"
    offsets.write_text('{"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": 1}]}')
    cluster.tool("kafka-delete-records", f"--offset-json-file {offsets}")
    worker.work()
    cluster.create("dlq.t", 1, ENABLED)
    worker.drain()
    assert [(letter.get("record.missing"), letter["value"]) for letter in letters(cluster)] == [("true", None), (None, b"x" * 3000000)]


def acls(machine):
    authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    cluster = start(machine, 1, f"{authorizer}\nallow.everyone.if.no.acl.found=true")
    cluster.create("t", 1)
    cluster.create("dlq.t", 1, ENABLED)
    write(cluster, "t", ["secret"])
    cluster.tool("kafka-acls", "--add --deny-principal User:ANONYMOUS --operation Write --topic dlq.foreign")
    assert_refused(cluster, f"{KEY}.topic.name=dlq.foreign", "needs Write")
    cluster.tool("kafka-acls", "--add --allow-principal User:ANONYMOUS --operation All --topic t --topic dlq.t")
    cluster.tool("kafka-acls", "--add --allow-principal User:eve --operation Read --topic dlq. --resource-pattern-type prefixed")
    configure(cluster, *SETTINGS)
    worker = Worker(cluster, ["t"])
    worker.take(1, reject, REJECT)
    await_report(cluster, "User:eve on host * may read dlq.t but not t")
    assert (letters(cluster), lag(cluster)) == ([], 1)
    cluster.tool("kafka-acls", "--add --allow-principal User:eve --operation Read --topic t")
    worker.drain()
    assert [letter["value"] for letter in letters(cluster)] == [b"secret"]


def count_batches(cluster, topic, records):
    """Waits until the segment files have so many records."""

    def counts():
        files = ",".join(map(str, cluster.first.directory.glob(f"logs/{topic}-*/*.log")))
        dump = subprocess.run([cluster.first.binary, "kafka-dump-log", "--files", files], check=False, capture_output=True, text=True)
        return [int(count) for count in re.findall(r"^baseOffset: .*? count: (\d+)", dump.stdout, re.M)]

    wait_for("complete segment files", lambda: sum(counts()) == records)
    return len(counts())


def scale(machine):
    """Every record of N and of 10 N partitions is rejected."""
    cluster = start(machine, 3)
    for partitions in (30, 300):
        topic = f"t{partitions}"
        cluster.create(topic, partitions)
        cluster.create(f"dlq.{topic}", 3, ENABLED)
        values = [f"{number:08}" for number in range(100 * partitions)]
        write(cluster, topic, values, -1, {"partitioner": "random", "batch.num.messages": 100})
        configure(cluster, *SETTINGS[::2], f"{KEY}.topic.name=dlq.{topic}", group=topic)
        worker = Worker(cluster, [topic], group=topic)
        worker.take(len(values), reject, REJECT)
        worker.drain(reject)
        assert sorted(letter["value"].decode() for letter in letters(cluster, f"dlq.{topic}")) == values
        batches = count_batches(cluster, f"dlq.{topic}", len(values))
        measured(f"{partitions} partitions: {len(values)} dead letters in {batches} batches")
        assert batches <= 3 * partitions


CASES = {case.__name__: case for case in (causes, unwritable, large, acls, scale)}
main(CASES[sys.argv[2]])
