"""Three engines read an Iceberg table, which equals a `read_committed` scan after failovers, compaction, DeleteRecords and a restore.

Usage: parquet_tables.py DIRECTORY
"""

import itertools
import json
import queue
import re
import subprocess
import threading
import time

from cluster import INTERVAL, Cluster, main, measured
from machine import wait_for
from parquet_readers import ENGINES, query, require_equal, row_of, scan
from parquet_topics import PARQUET, PROPERTIES, SMALL_SEGMENTS, files_of, id_of, require_rows_for_all_batches, wait_for_table
from parquet_writer import CODECS, Writer
from proxy import Proxy
from topics import REMOTE, offload, wait_until_remote

PARTITIONS = 3


def compare_table(cluster, topic, stage, ends=None):
    """Returns the committed records, including those behind `ends`."""
    ends = ends or cluster.offsets(topic, "latest")
    wait_for_table(cluster, topic, ends)
    records = scan(cluster, topic, PARTITIONS)
    expected = [row_of(record) for record in records if record.offset < ends[record.partition]]
    assert expected
    # Every node serves the catalog.
    for engine, node in zip(ENGINES, cluster.nodes, strict=True):
        require_equal(f"{engine}, {topic}, {stage}", query(node, engine, topic)[0], expected)
    measured(f"{stage}: three engines read the {len(expected)} rows of {topic}")
    return records


def kill_during_upload(cluster, proxy, writer, node):
    """Holds back the node's next PUT of a segment, which may then reach the store after the node's death."""
    held, is_dead = queue.Queue(), threading.Event()
    cluster.tool("kafka-leader-election", "--election-type preferred --all-topic-partitions")
    leaders = re.findall(r"Partition: (\d+)\s+Leader: (\d+)", cluster.tool("kafka-topics", f"--describe --topic {writer.topic}"))
    folders = [f"{id_of(cluster, writer.topic)}/{partition}/" for partition, leader in leaders if int(leader) == node.number]
    assert folders, leaders

    def watch(method, target):
        if method == "PUT" and target.endswith(".log") and any(folder in target for folder in folders):
            held.put(target)
            is_dead.wait()

    proxy.watch = watch
    writer.interleave(CODECS, 150)
    held.get(timeout=60)
    node.process.kill()
    node.process.wait()
    is_dead.set()


def claimed_by(properties, records):
    """The records that a version of a table claims to have."""
    ends = json.loads(properties["strandline.end-offsets"])
    gaps = json.loads(properties["strandline.missing-offsets"])

    def is_missing(record):
        return any(gap["partition"] == record.partition and gap["start_offset"] <= record.offset < gap["end_offset"] for gap in gaps)

    return [record for record in records if record.offset < ends.get(str(record.partition), 0) and not is_missing(record)]


def fail_over(cluster, proxy, writer):
    versions = []
    writer.plain("none", 300)
    wait_for_table(cluster, writer.topic)
    for node, survivor in itertools.pairwise([*cluster.nodes, cluster.first]):
        kill_during_upload(cluster, proxy, writer, node)
        writer.plain("lz4", 900)
        versions.append(query(survivor, "PyIceberg", writer.topic))
        node.start()
        wait_for("the replicas", lambda: time.sleep(0.3) or not cluster.tool("kafka-topics", "--describe --under-replicated-partitions"))
    wait_until_remote(cluster, writer.topic)
    records = compare_table(cluster, writer.topic, "after three failovers")
    require_equal("the acknowledged records", records, writer.records("read_committed"))
    for rows, properties in versions:
        assert rows, properties
        require_equal(f"a version during a failover, with {properties}", rows, list(map(row_of, claimed_by(properties, records))))


def compact(cluster):
    cluster.create("state", PARTITIONS, f"{REMOTE} {PARQUET} {SMALL_SEGMENTS} segment.ms=500")
    writer = Writer(cluster, "state", PARTITIONS, "state")
    writer.key = lambda: b"%d" % writer.random.randrange(200)
    writer.interleave(CODECS, 300)
    wait_until_remote(cluster, "state")
    cluster.alter("state", "cleanup.policy=compact,max.compaction.lag.ms=500,delete.retention.ms=1000")
    newest = {(record.partition, record.key): record for record in writer.records("read_committed")}
    live = [record for record in writer.records("read_committed") if record is newest[record.partition, record.key]]
    live = [record for record in live if record.value is not None]
    wait_for("only live records", lambda: time.sleep(1) or scan(cluster, "state", PARTITIONS) == live, 120)
    wait_for("their table", lambda: wait_for_table(cluster, "state")["rows"] <= len(live))
    require_equal("the live records", compare_table(cluster, "state", "after compaction"), live)
    return live


def delete_records(machine, cluster, proxy, writer):
    """Each new log start offset lies within a file, directly behind a row."""
    records = writer.records("read_committed")
    bases = set(files_of(cluster, proxy, writer.topic).values())
    inner = [second for first, second in itertools.pairwise(records) if second.offset == first.offset + 1 and second[1:3] not in bases]
    starts = [[record.offset for record in inner if record.partition == partition][200] for partition in range(PARTITIONS)]
    file = machine.directory / "offsets.json"
    file.write_text(json.dumps({"partitions": [{"topic": writer.topic, "partition": n, "offset": at} for n, at in enumerate(starts)]}))
    cluster.tool("kafka-delete-records", f"--offset-json-file {file}")
    writer.committed = [record for record in records if record.offset >= starts[record.partition]]
    wait_for("a table without them", lambda: wait_for_table(cluster, writer.topic)["rows"] <= len(writer.committed))
    require_equal("the remaining records", compare_table(cluster, writer.topic, "after DeleteRecords"), writer.committed)


def case(machine, proxy):
    properties = f"{PROPERTIES}\n{INTERVAL}=1000\nlog.cleaner.backoff.ms=200\ntransaction.state.log.min.isr=2"
    cluster = proxy.cluster(machine, 3, properties)
    cluster.create("events", PARTITIONS, f"{REMOTE} {PARQUET} {SMALL_SEGMENTS} segment.ms=500")
    writer = Writer(cluster, "events", PARTITIONS, "events")
    fail_over(cluster, proxy, writer)
    live = compact(cluster)
    delete_records(machine, cluster, proxy, writer)
    require_rows_for_all_batches(cluster)

    # The restore point also has records that are not uploaded.
    uploaded = cluster.offsets("events", "latest")
    cluster.alter("events", "segment.ms=3600000")
    writer.plain("zstd", 90)
    cluster.tier("restore-points --create")
    cluster.destroy()
    cluster = Cluster(machine, 3, properties)
    subprocess.run(cluster.restore_command(), check=True, stdout=subprocess.DEVNULL)
    writer.cluster = cluster.start()
    restored = compare_table(cluster, "events", "after a restore", uploaded)
    require_equal("the restored records", restored, writer.records("read_committed"))
    require_equal("the restored live records", compare_table(cluster, "state", "after a restore"), live)
    cluster.tier("restore --finish")
    writer.interleave(CODECS, 90)
    offload(cluster, "events")
    require_equal("all records", compare_table(cluster, "events", "after new uploads"), writer.records("read_committed"))
    assert cluster.tier("scrub")["faults"] == []


main(lambda machine: case(machine, Proxy()))
