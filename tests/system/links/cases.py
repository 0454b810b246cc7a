"""Gaps in a mirror, and the objections before a promotion, with a secured Apache Kafka as the source.

Usage: cases.py DIRECTORY CASE
"""

import re
import subprocess
import sys
import time
from pathlib import Path

import apache_kafka
from cluster import main, measured
from confluent_kafka import TopicPartition
from machine import sh, wait_for
from services import Feeder, Ledger, stop
from sides import LINK_ACLS, Migration, java_settings

MIB = 1 << 20


def values(label, count, size=0):
    return [f"{label} {number} ".encode().ljust(size, b"x") for number in range(count)]


def take(consumer, count):
    messages = consumer.consume(count, 60)
    assert len(messages) == count and not any(message.error() for message in messages), [message.error() for message in messages]
    return [message.value() for message in messages]


def member(side, group, *topics):
    """Commits every five seconds, and as it stops."""
    consumer = side.consumer(group, {"auto.offset.reset": "earliest"})
    consumer.subscribe(list(topics))
    return consumer


def read_as(side, group, topics, count):
    consumer = member(side, group, *topics)
    read = take(consumer, count)
    consumer.close()
    return read


def retention(machine):
    """The link needs half a minute for the history, and Kafka deletes each partition's oldest segment after the copy has begun."""
    migration = Migration(machine, properties="strandline.link.old.max.bytes.per.second=1000000")
    kafka, partitions = migration.kafka, [("events", partition) for partition in range(3)]
    kafka.create({"events": (len(partitions), {"segment.bytes": str(4 * MIB), "retention.bytes": str(8 * MIB)})})
    for _, partition in partitions:
        kafka.write("events", values("history", 1100, 10000), partition)
    assert not any(kafka.starts(partitions).values())
    migration.create("events")
    migration.wait_for("the first records", lambda: migration.mirrors().get("events", {}).get("offsets"))
    for _, partition in partitions:
        kafka.write("events", values("burst", 200, 10000), partition)
    feeder = Feeder(Ledger(), dict.fromkeys(partitions, 0.1))
    feeder.start(kafka)
    migration.wait_for("the deletions", lambda: all(kafka.starts(partitions).values()))
    migration.wait_for_copy(["events"], lag=50, seconds=120)
    stop([feeder])
    migration.wait_for_copy(["events"])
    skipped = migration.mirrors()["events"]["skipped_offsets"]
    assert 0 < skipped <= sum(kafka.starts(partitions).values()), skipped
    assert migration.objections() == set()
    migration.link("verify")
    migration.link("promote")
    for partition in partitions:
        assert (records := kafka.read(*partition)) and migration.target.read(*partition) == records, partition
    settings = migration.target.tool("kafka-configs", "--describe --entity-type topics --entity-name events")
    assert f"segment.bytes={4 * MIB} " in settings and f"retention.bytes={8 * MIB} " in settings, settings
    measured(f"the mirror has skipped {skipped} offsets")


def gap(machine):
    """Of three topics that lose the same records, only `unread` continues by itself."""
    migration = Migration(machine)
    kafka, target, topics = migration.kafka, migration.target, ["archive", "needed", "unread"]
    early, lost, late = values("early", 10), values("lost", 5), values("late", 10)
    kafka.create_plain(*topics)
    for topic in topics:
        kafka.write(topic, early)
    assert read_as(kafka, "moved", ["needed"], 4) == early[:4]
    migration.create("|".join(topics))
    migration.wait_for_copy(topics)
    target.tool("kafka-configs", "--alter --entity-type topics --entity-name archive --add-config retention.ms=31536000000")
    migration.link("promote", "--group", "moved")
    assert read_as(target, "moved", ["needed"], 6) == early[4:]

    migration.link("pause")
    # A fetch that began before the pause must end first.
    time.sleep(3)
    for topic in topics:
        # Kafka serves a batch whole, so the deleted records need their own.
        kafka.write(topic, lost)
        kafka.write(topic, late)
    for future in kafka.admin.delete_records([TopicPartition(topic, 0, 15) for topic in topics]).values():
        future.result()
    migration.link("resume")
    migration.wait_for("both gaps", lambda: migration.objections() == {"failed:archive", "failed:needed"})
    migration.wait_for("the third mirror", lambda: migration.mirrors()["unread"]["skipped_offsets"] == len(lost))
    states = {topic: mirror["state"] for topic, mirror in migration.mirrors().items()}
    assert states == {"archive": "failed", "needed": "failed", "unread": "active"}, states
    migration.link("verify", status=1)
    migration.expect_objection("failed:needed")
    migration.link("repair")
    assert migration.objections() == {"failed:archive", "failed:needed"}

    migration.link("repair", "--topic", "archive", "--execute")
    migration.wait_for("one repair", lambda: migration.objections() == {"failed:needed"})
    migration.link("repair", "--execute")
    migration.wait_for("both repairs", lambda: migration.objections() == set())
    migration.wait_for_copy(topics)
    migration.link("promote")
    assert (records := target.read("archive")) == dict(enumerate(early)) | dict(enumerate(late, 15)), records
    assert (records := target.read("unread")) == dict(enumerate(late, 15)), records
    assert target.committed("moved", [("needed", 0)])["needed", 0] >= len(early)
    assert read_as(target, "moved", ["needed"], len(late)) == late


def running_producer(machine):
    """A packet filter rule stands for the bootstrap name. The producer keeps the id that Kafka gave it."""
    migration = Migration(machine)
    kafka, target, log = migration.kafka, migration.target, machine.directory / "producer.log"
    kafka.create_plain("orders")
    redirect = "OUTPUT -p tcp --dport 9099 -j REDIRECT --to-ports"
    sh(f"iptables -w -t nat -A {redirect} {apache_kafka.PORT}")
    settings = machine.directory / "producer.properties"
    settings.write_text(f"bootstrap.servers=127.0.0.1:9099\n{java_settings(machine.directory, 'app')}")
    source = Path(__file__).with_name("Lines.java")
    running = apache_kafka.java(machine, "producer", source, settings, "orders", stdin=subprocess.PIPE, text=True).process
    acknowledged = []

    def write_from_java(*lines):
        for line in lines:
            print(line, file=running.stdin, flush=True)
            wait_for(f"the result of {line}", lambda line=line: re.search(rf"^(acknowledged|failed) {line}\b", log.read_text(), re.M), 150)
            assert f"acknowledged {line}\n" in log.read_text(), log.read_text()[-2000:]
            acknowledged.append(line.encode())

    write_from_java("before-0", "before-1", "before-2")
    migration.create("orders")
    migration.wait_for_copy(["orders"])
    migration.link("promote")
    sh(f"iptables -w -t nat -I {redirect} 9091")
    migration.kafka_process.kill()
    # With the same id, each of the two producers would send sequence numbers that the other has just used.
    new = target.producer()
    for turn in range(3):
        for value in values(f"new-{turn}", 4):
            new.produce("orders", value, on_delivery=lambda error, message: acknowledged.append(error or message.value()))
            assert new.flush(60) == 0
        write_from_java(*(f"after-{turn}-{number}" for number in range(4)))
    stored = list(target.read("orders").values())
    assert stored == acknowledged, f"acknowledged, but not stored: {[value for value in acknowledged if value not in stored]}"


def underscores(machine):
    migration = Migration(machine)
    kafka = migration.kafka
    topics = ["__amazon_msk_connect_offsets_orders_1f0c", "__debezium-heartbeat.inventory", "orders"]
    kafka.create_plain(*topics)
    for topic in topics:
        kafka.write(topic, values(topic, 5))
    # Kafka creates its internal topics at their first use.
    read_as(kafka, "billing", ["orders"], 2)
    kafka.producer({"transactional.id": "payments"}).init_transactions(60)
    assert {"__consumer_offsets", "__transaction_state"} <= set(kafka.admin.list_topics(timeout=60).topics)
    plan = migration.link("create", "--topics", ".*", "--dry-run").stdout
    assert all(topic in plan for topic in topics) and "__consumer_offsets" not in plan, plan
    migration.create(".*")
    migration.wait_for_copy(topics)
    assert sorted(migration.mirrors()) == topics and migration.objections() == set()
    migration.link("promote")
    for topic in topics:
        assert migration.target.read(topic) == dict(enumerate(values(topic, 5))), topic


def hidden(machine):
    """The link's user gets the ACLs of the manual one after the other."""
    migration = Migration(machine, link_acls={"orders": "--topic orders --operation Read --operation DescribeConfigs"})
    kafka, orders = migration.kafka, values("order", 10)
    kafka.create_plain("orders", "orders-eu")
    kafka.write("orders", orders)
    assert read_as(kafka, "billing", ["orders"], 4) == orders[:4]
    plan = migration.link("create", "--topics", "orders.*", "--dry-run", status=None).text
    assert "hidden-groups" in plan and "hidden-topics" in plan, plan
    migration.link("create", "--topics", "orders.*")
    migration.wait_for_copy(["orders"])
    assert migration.objections() == {"hidden-groups", "hidden-topics"}
    migration.expect_objection("hidden-groups", "--accept", "hidden-topics")
    migration.expect_objection("hidden-topics", "--accept", "hidden-groups")
    migration.link("promote", "--dry-run", "--accept", "hidden-groups", "--accept", "hidden-topics")

    # Kafka now lists the group, but still denies its offsets.
    kafka.allow("link", LINK_ACLS["cluster"])
    kafka.allow("link", LINK_ACLS["topics"])
    migration.wait_for_copy(["orders", "orders-eu"])
    migration.wait_for("the last objection", lambda: migration.objections() == {"unchecked:billing"})
    migration.expect_objection("unchecked:billing", "--accept", "unchecked")

    kafka.allow("link", LINK_ACLS["groups"])
    migration.wait_for("no objection", lambda: migration.objections() == set())
    migration.link("acls", "--execute")
    migration.link("promote")
    assert read_as(migration.target, "billing", ["orders"], 6) == orders[4:]


def last_commit(machine):
    """The first status that says `exact` must have the commit that the consumer made as it stopped."""
    migration = Migration(machine)
    kafka, target, orders, partition = migration.kafka, migration.target, values("order", 100), ("orders", 0)
    kafka.create_plain("orders")
    kafka.write("orders", orders)
    read = read_as(kafka, "billing", ["orders"], 10)
    migration.create("orders")
    migration.wait_for("the first offsets", lambda: migration.groups().get("billing") == "exact")
    # The pauses put the commits at different points of the link's interval.
    for pause in range(6):
        consumer = kafka.consumer("billing", {"auto.commit.interval.ms": 600000})
        consumer.subscribe(["orders"])
        read += take(consumer, 10)
        assert (state := migration.groups()["billing"]) == "followed", f"a group with a member on Kafka is {state}"
        time.sleep(pause)
        consumer.close()
        wait_for("an exact group", lambda: migration.groups()["billing"] == "exact")
        assert (offsets := target.committed("billing", [partition])) == {partition: len(read)}, (offsets, len(read))
    read += read_as(kafka, "billing", ["orders"], 10)
    migration.link("promote", "--group", "billing")
    assert migration.groups()["billing"] == "moved" and migration.mirrors()["orders"]["state"] == "active"
    assert read + read_as(target, "billing", ["orders"], 20) == orders


def partial(machine):
    """The objection ends once the pattern includes the other topic, unless the operator accepts it."""
    migration = Migration(machine)
    kafka, topics = migration.kafka, ["orders", "refunds", "logs"]
    kafka.create_plain(*topics)
    for topic in topics:
        kafka.write(topic, values(topic, 10))
    kafka.commit("billing", {("orders", 0): 4, ("refunds", 0): 7})
    kafka.commit("search", {("orders", 0): 2, ("logs", 0): 5})
    assert "partial:billing" in migration.link("create", "--topics", "orders", "--dry-run", status=None).text
    migration.create("orders")
    migration.wait_for_copy(["orders"])
    assert migration.objections() == {"partial:billing", "partial:search"}
    migration.expect_objection("partial:billing", "--accept", "partial:search")
    migration.expect_objection("partial:billing", "--group", "billing")

    migration.link("alter", "--topics", ".*", "--exclude", "logs")
    migration.wait_for_copy(["orders", "refunds"])
    assert sorted(migration.mirrors()) == ["orders", "refunds"] and migration.objections() == {"partial:search"}
    migration.link("promote", "--accept", "partial:search")
    rest = values("orders", 10)[4:] + values("refunds", 10)[7:]
    assert sorted(read_as(migration.target, "billing", ["orders", "refunds"], len(rest))) == rest
    assert read_as(migration.target, "search", ["orders"], 8) == values("orders", 10)[2:]


CASES = (retention, gap, running_producer, underscores, hidden, last_commit, partial)
main({case.__name__: case for case in CASES}[sys.argv[2]])
