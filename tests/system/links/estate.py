"""A live, secured estate moves from Apache Kafka in three waves, and the second wave goes back.

Each wave has a chain: a producer, `in`, a service, `mid`, a transactional service, `out`, and an auditor that also reads the wave's other
topics. Two groups read `c-out` while it is a mirror. The group `report` moves with the second wave, goes back, and moves again.

Usage: estate.py DIRECTORY
"""

import time

from cluster import main, measured
from services import RECORD_BYTES, Feeder, Ledger, Service, TransactionalService, stop, value_of
from sides import Migration
from way_back import WayBack

TOPICS = 200
# A group may stop for this long without a loss.
RETENTION_SECONDS = 240
SEGMENT_SECONDS = 40
# The seconds between two records of a partition.
CHAIN_INTERVAL = 0.5
QUIET_INTERVAL = 5
QUOTA_BYTES_PER_SECOND = 200_000
# These topics expire faster than the throttled link fetches. No group reads them, and the wave that goes back has none.
BRIEF = {"retention.ms": "2000", "segment.ms": "1000"}
BEGAN = time.monotonic()


def step(text):
    measured(f"{time.monotonic() - BEGAN:4.0f} s  {text}")


def partitions_of(*topics):
    return [(topic, partition) for topic in topics for partition in range(2 if topic.endswith(("-in", "-mid", "-out")) else 1)]


class Wave:
    def __init__(self, ledger, name, size, brief=0, other_inputs=()):
        self.name = name
        first, middle, last = chain = [f"{name}-{stage}" for stage in ("in", "mid", "out")]
        self.brief = [f"{name}-brief-{number}" for number in range(brief)]
        quiet = [f"{name}-quiet-{number}" for number in range(size - len(chain) - len(self.brief))]
        self.topics = chain + self.brief + quiet
        self.intervals = dict.fromkeys(partitions_of(*chain, *self.brief), CHAIN_INTERVAL)
        self.intervals |= dict.fromkeys(partitions_of(*quiet), QUIET_INTERVAL)
        self.feeder = Feeder(ledger, {partition: self.intervals[partition] for partition in partitions_of(first, *self.brief, *quiet)})
        self.services = [
            Service(ledger, f"{name}-enrich", partitions_of(first, *other_inputs), middle),
            TransactionalService(ledger, f"{name}-settle", partitions_of(middle), last),
            Service(ledger, f"{name}-audit", partitions_of(last, *quiet)),
        ]

    def settings(self):
        """Half of the topics have a limit in time, and half in bytes."""
        for index, topic in enumerate(self.topics):
            retained_bytes = int(RETENTION_SECONDS / self.intervals[topic, 0] * RECORD_BYTES)
            limit = {"retention.bytes": str(retained_bytes)} if index % 2 else {"retention.ms": str(RETENTION_SECONDS * 1000)}
            settings = BRIEF if topic in self.brief else limit | {"segment.ms": str(SEGMENT_SECONDS * 1000)}
            yield topic, (len(partitions_of(topic)), settings)

    def start(self, side, *guests):
        for application in (self.feeder, *self.services, *guests):
            application.start(side)

    def stop(self, *guests):
        """The producer stops last, so that the groups leave records unread."""
        stop([*self.services, *guests])
        time.sleep(2)
        stop([self.feeder])
        assert self.feeder.ledger.unread(self.services[0]) > 0

    def selection(self, *guests):
        groups = [service.group for service in (*self.services, *guests)]
        return [word for option, names in (("--topic", self.topics), ("--group", groups)) for name in names for word in (option, name)]


def write_history(kafka, intervals):
    """Fills each partition beyond its limit. Kafka rolls by the timestamps, and the partitions' segments end at different times."""
    producer, ledger, now = kafka.producer({"linger.ms": 50}), Ledger(), time.time()
    segments = RETENTION_SECONDS // SEGMENT_SECONDS + 2
    for segment in range(segments):
        for index, (partition, interval) in enumerate(intervals.items()):
            begin = now - (segments - segment + index / len(intervals)) * (SEGMENT_SECONDS + 1)
            for number in range(int(SEGMENT_SECONDS / interval)):
                value, timestamp = value_of(partition, f"history {segment} {number}"), int((begin + number * interval) * 1000)
                producer.produce(partition[0], value, partition=partition[1], timestamp=timestamp, on_delivery=ledger.acknowledge)
        assert producer.flush(120) == 0 and not ledger.errors, ledger.errors[:3]


class Estate:
    def __init__(self, machine):
        # Uploads of 200 topics with short segments overload two cores.
        self.migration = Migration(machine, size=3, properties="remote.log.storage.system.enable=false")
        self.kafka, self.target, self.ledger = self.migration.kafka, self.migration.target, Ledger()
        self.waves = [
            Wave(self.ledger, "a", 80, brief=3, other_inputs=["c-out"]),
            Wave(self.ledger, "b", 40),
            Wave(self.ledger, "c", 80, brief=3),
        ]
        self.report = Service(self.ledger, "report", partitions_of("c-out"))
        self.services = [self.report, *(service for wave in self.waves for service in wave.services)]
        self.topics = [topic for wave in self.waves for topic in wave.topics]
        self.partitions = partitions_of(*self.topics)
        self.promoted = set()
        assert len(self.topics) == TOPICS

    def start_on_kafka(self):
        for wave in self.waves:
            self.kafka.create(dict(wave.settings()))
        write_history(self.kafka, {partition: interval for wave in self.waves for partition, interval in wave.intervals.items()})
        # The groups have read the history. A group that loses its offsets starts at the end, and so skips records.
        for service in self.services:
            self.kafka.commit(service.group, self.kafka.ends(service.partitions))
        for wave in self.waves:
            wave.start(self.kafka)
        self.report.start(self.kafka)
        self.migration.wait_for("each partition's limit", lambda: all(self.kafka.starts(self.partitions).values()))
        self.expect_progress(self.services)
        step(f"{TOPICS} topics are at their retention limits on Kafka")

    def expect_progress(self, services):
        """Each group processes a record that is written after this call."""
        due = {service: len(self.ledger.written[service.partitions[0]]) for service in services}

        def stalled():
            assert not self.ledger.errors, self.ledger.errors[:5]
            return [
                service.group
                for service, count in due.items()
                if not set(self.ledger.written[service.partitions[0]][count:]) & set(self.ledger.read[service.group, service.partitions[0]])
            ]

        try:
            self.migration.wait_for("progress", lambda: not stalled(), 90)
        except TimeoutError as error:
            raise AssertionError(f"these groups read no new record: {stalled()}") from error

    def deleting_topics(self, starts):
        return {topic for (topic, partition), start in self.kafka.starts(self.partitions).items() if start > starts[topic, partition]}

    def copy(self):
        migration, starts = self.migration, self.kafka.starts(self.partitions)
        quota = f"consumer_byte_rate={QUOTA_BYTES_PER_SECOND}"
        self.kafka.tool("kafka-configs", f"--alter --entity-type users --entity-name link --add-config {quota}")
        migration.create("[abc]-.*")

        def is_throttled():
            mirrors = migration.mirrors().values()
            throttled = [mirror for mirror in mirrors if mirror.get("is_throttled")]
            assert not any(mirror["problem"] for mirror in throttled), throttled
            assert not (failed := [mirror for mirror in mirrors if mirror["state"] == "failed"]), failed[:3]
            status = migration.link("status", status=None)
            return throttled and status.returncode == 0 and "throttled by the source" in status.stdout

        migration.wait_for("a throttled link without a problem", is_throttled, 120)
        migration.wait_for_copy(self.topics, lag=20, seconds=240)
        deleting, skipped = self.deleting_topics(starts), sum(mirror["skipped_offsets"] for mirror in migration.mirrors().values())
        step(f"the first copy has ended; Kafka has deleted from {len(deleting)} topics, and the mirrors have skipped {skipped} offsets")
        assert len(deleting) >= TOPICS / 10 and skipped > 0
        assert migration.objections() == set()
        migration.link("verify", "--topic", "a-out", "--sample", "20")
        step("a sample is verified")

    def promote(self, wave, *guests):
        """Leaves the wave and its guests stopped."""
        wave.stop(*guests)
        self.migration.link("promote", *wave.selection(*guests), "--timeout", "120s")
        self.promoted |= set(wave.topics)
        states = {topic: mirror["state"] for topic, mirror in self.migration.mirrors().items()}
        assert states == {topic: "promoted" if topic in self.promoted else "active" for topic in self.topics}, states
        groups = self.migration.groups()
        assert all(groups.get(service.group) == "moved" for service in (*wave.services, *guests)), groups
        step(f"wave {wave.name} is promoted")

    def run_on(self, side, wave, *guests):
        wave.start(side, *guests)
        self.expect_progress(self.services)
        step(f"wave {wave.name} runs on {side.name}")

    def move(self):
        first, second, third = self.waves
        self.promote(first)
        self.run_on(self.target, first)

        self.promote(second, self.report)
        self.run_on(self.target, second, self.report)
        way_back = WayBack(self.migration, "b-.*")
        # The groups must go back to records that only Strandline had, in the quiet topics too.
        time.sleep(2 * QUIET_INTERVAL)
        second.stop(self.report)
        last_values = {partition: self.ledger.written[partition][-1] for partition in partitions_of(*second.topics)}
        way_back.move([service.group for service in (*second.services, self.report)], last_values)
        self.run_on(self.kafka, second, self.report)

        self.migration.expect_objection("active:report", *third.selection())
        self.promote(third, self.report)
        self.run_on(self.target, third, self.report)

    def drain(self):
        """Stops the producers, and then the groups once they have reached the end."""
        stop([wave.feeder for wave in self.waves])
        # A service notes a record as read only after its output is written, so the second pass sees a quiet estate.
        for _ in range(2):
            self.migration.wait_for("the last records", lambda: not any(map(self.ledger.unread, self.services)) or self.ledger.errors)
        stop(self.services)

    def compare(self):
        assert not (differences := self.ledger.differences(self.services)), differences
        counts = [len(self.ledger.read[service.group, partition]) for service in self.services for partition in service.partitions]
        assert min(counts) > 0
        step(f"{len(self.services)} groups have read {sum(counts)} records, and have skipped and repeated none")

    def compare_after_wrong_offsets(self):
        """The control: the comparison finds one committed offset that is too high, and one that is too low."""
        auditor = self.waves[0].services[-1]
        skipping, repeating = auditor.partitions[-2:]
        producer = self.target.producer()
        for topic, partition in (skipping, repeating):
            for label in ("control", "last"):
                producer.produce(topic, value_of((topic, partition), label), partition=partition, on_delivery=self.ledger.acknowledge)
        assert producer.flush(60) == 0
        offsets = self.target.committed(auditor.group, [skipping, repeating])
        self.target.commit(auditor.group, {skipping: offsets[skipping] + 1, repeating: offsets[repeating] - 1})
        auditor.start(self.target)
        self.migration.wait_for("the control's records", lambda: not self.ledger.unread(auditor))
        stop([auditor])
        assert self.ledger.differences(self.services) == {
            (auditor.group, skipping): {"skipped": 1, "repeated": 0, "never written": 0},
            (auditor.group, repeating): {"skipped": 0, "repeated": 1, "never written": 0},
        }


def case(machine):
    estate = Estate(machine)
    estate.start_on_kafka()
    estate.copy()
    starts = estate.kafka.starts(estate.partitions)
    estate.move()
    deleting = estate.deleting_topics(starts)
    step(f"Kafka has deleted from {len(deleting)} topics during the waves")
    assert len(deleting) >= TOPICS / 2
    estate.drain()
    estate.compare()
    estate.compare_after_wrong_offsets()


main(case)
