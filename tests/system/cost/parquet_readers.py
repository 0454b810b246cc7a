"""Runs the outside consumers and the outside readers of Iceberg tables, and compares their records.

The programs of tests/compat/reader print a line for each record:

    TOPIC:PARTITION:OFFSET TIMESTAMP_MS KEY VALUE [HEADER_KEY HEADER_VALUE]…

A row of a table has the columns `value`, `value_bytes` and `value_json` in place of VALUE.
Bytes are `x` and their hex digits, and null is `-`.
"""

import collections
import contextlib
import itertools
import json
import os
import subprocess
from pathlib import Path

from cluster import ENDPOINT
from processes import KEY

PROGRAMS = Path(__file__).parents[2] / "compat/reader"
CACHE = Path(os.environ["CACHE"])
JAVA = ["java", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
BRIEF_JAVA = [*JAVA, "-XX:TieredStopAtLevel=1"]
CONSUMERS = {
    "Java": [*BRIEF_JAVA, "-cp", CACHE / "kafka/*", PROGRAMS / "Records.java"],
    "franz-go": [CACHE / "bin/franz-records"],
    "KafkaJS": ["node", PROGRAMS / "records.cjs"],
}
ENGINES = {
    "PyIceberg": [CACHE / "python-tables/bin/python", PROGRAMS / "table_rows.py", "pyiceberg"],
    "DuckDB": [CACHE / "python-tables/bin/python", PROGRAMS / "table_rows.py", "duckdb"],
    "Iceberg for Java": [*BRIEF_JAVA, "-cp", CACHE / "iceberg/*", PROGRAMS / "TableRows.java"],
}
VARIABLES = {
    "PATH": os.environ["PATH"],
    "NODE_PATH": CACHE / "node-kafkajs/node_modules",
    "AWS_ACCESS_KEY_ID": KEY[0],
    "AWS_SECRET_ACCESS_KEY": KEY[1],
    "AWS_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
}
Record = collections.namedtuple("Record", "topic partition offset timestamp_ms key value headers")
Row = collections.namedtuple("Row", "topic partition offset timestamp_ms key value value_bytes value_json headers")


def place_of(record):
    return record[:3]


def output_of(command):
    # The variables name no proxy and no credentials of a developer.
    done = subprocess.run(list(map(str, command)), env=VARIABLES, capture_output=True, text=True, timeout=180, check=False)
    assert done.returncode == 0, f"{command} has failed:\n{done.stderr[:1500]}\n…\n{done.stderr[-1500:]}"
    return done.stdout.splitlines()


def parse(kind, line):
    place, timestamp_ms, *fields = line.split()
    topic, partition, offset = place.split(":")
    values = [None if field == "-" else bytes.fromhex(field[1:]) for field in fields]
    columns = kind._fields.index("headers") - kind._fields.index("key")
    headers = tuple(itertools.batched(values[columns:], 2, strict=True))
    return kind(topic, int(partition), int(offset), int(timestamp_ms), *values[:columns], headers)


def scan(cluster, topic, partitions, isolation="read_committed"):
    """With librdkafka, which checks the CRCs."""

    def record_of(message):
        headers = tuple((key.encode(), value) for key, value in message.headers() or [])
        return Record(topic, message.partition(), message.offset(), message.timestamp()[1], message.key(), message.value(), headers)

    return list(map(record_of, cluster.read(topic, partitions, isolation)))


def consume(cluster, client, isolation, expected):
    """Reads each partition up to the last of the expected records. The order within a partition stays the client's."""
    lasts = {(record.topic, record.partition): record.offset for record in expected}
    if client == "librdkafka":
        topics = collections.Counter(topic for topic, _ in lasts)
        return [record for topic, partitions in sorted(topics.items()) for record in scan(cluster, topic, partitions, isolation)]
    places = [f"{topic}:{partition}:{offset}" for (topic, partition), offset in lasts.items()]
    lines = output_of([*CONSUMERS[client], cluster.first.address, isolation, *places])
    return sorted((parse(Record, line) for line in lines), key=lambda record: record[:2])


def query(node, engine, topic, period=(), store=ENDPOINT):
    """Returns the rows by their offsets, and the table's properties if the engine prints them."""
    lines = output_of([*ENGINES[engine], f"http://127.0.0.1:{9640 + node.number}/iceberg", store, topic, *period])
    properties = json.loads(lines.pop(0)) if engine == "PyIceberg" else None
    return sorted((parse(Row, line) for line in lines), key=place_of), properties


def row_of(record):
    """A value is text if it is UTF-8 and lacks the zero byte with which a schema id begins."""
    text, binary = None, record.value
    if binary is not None and not binary.startswith(b"\0"):
        with contextlib.suppress(UnicodeDecodeError):
            text, binary = binary.decode().encode(), None
    return Row(*record[:5], text, binary, None, record.headers)


def require_equal(title, found, expected):
    for one, other in itertools.zip_longest(found, expected):
        assert one == other, f"{title}: {len(found)} records for {len(expected)}; found {one!r:.600}, expected {other!r:.600}"
