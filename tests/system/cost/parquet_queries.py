"""Checks the files that a query of one hour opens, the column `value_json`, and the size that `tier cost --what-if` predicts.

Usage: parquet_queries.py DIRECTORY
"""

import itertools
import json
import time
from urllib.request import ProxyHandler, Request, build_opener

from cluster import Cluster, main, measured
from parquet_readers import ENGINES, query, require_equal, row_of, scan
from parquet_streams import ORDER_SCHEMA, Samples, framed, generate, produce
from parquet_topics import NO_BUNDLES, PARQUET, PROPERTIES, convert, converted_bytes, files_of, objects_of, predicted_bytes, wait_for_table
from proxy import Proxy
from topics import REMOTE, offload, producer_of

PARTITIONS = 3
HOUR_MS = 3600000


def query_one_hour(cluster, proxy):
    """The records span twelve hours, and each segment has at most 40 minutes."""
    # This retention is too short for merges of such segments.
    cluster.create("hours", PARTITIONS, f"{REMOTE} {PARQUET} segment.ms=2400000 retention.ms={16 * HOUR_MS}")
    producer = producer_of(cluster)
    first_ms = (int(time.time() * 1000) // HOUR_MS - 12) * HOUR_MS
    for minute in range(0, 12 * 60, 10):
        for second, partition in itertools.product(range(0, 600, 30), range(PARTITIONS)):
            producer.produce("hours", b"%d" % minute, partition=partition, timestamp=first_ms + minute * 60000 + second * 1000)
        assert producer.flush(60) == 0
    # The next record closes the last segment.
    ends = cluster.offsets("hours", "latest")
    for partition in range(PARTITIONS):
        producer.produce("hours", b"late", partition=partition, timestamp=int(time.time() * 1000) + 2400000)
    assert producer.flush(60) == 0
    wait_for_table(cluster, "hours", ends)
    period = range(first_ms + 5 * HOUR_MS, first_ms + 6 * HOUR_MS)
    wanted = [record for record in scan(cluster, "hours", PARTITIONS) if record.timestamp_ms in period]
    files = files_of(cluster, proxy, "hours")
    overlapping = {max((key for key in files if files[key] <= (record.partition, record.offset)), key=files.get) for record in wanted}
    assert 0 < len(overlapping) <= len(files) / 4, (overlapping, files)
    for engine in ENGINES:
        targets = set()
        proxy.watch = lambda _method, target, targets=targets: targets.add(target.removeprefix("/bucket/").partition("?")[0])
        rows, _ = query(cluster.first, engine, "hours", (period.start, period.stop), "http://127.0.0.1:9001")
        require_equal(f"{engine}, one hour", rows, list(map(row_of, wanted)))
        opened = {target for target in targets if "/segments/" in target}
        measured(f"{engine} opens {len(opened)} of {len(files)} files for one hour, which {len(overlapping)} overlap")
        assert opened == overlapping, (opened - overlapping, overlapping - opened)


def query_json(cluster):
    registration = json.dumps({"schema": json.dumps(ORDER_SCHEMA)}).encode()
    request = Request("http://127.0.0.1:8081/subjects/orders-value/versions", registration, {"Content-Type": "application/json"})
    schema_id = json.load(build_opener(ProxyHandler({})).open(request, timeout=60))["id"]
    cluster.create("orders", 1, f"{REMOTE} {PARQUET} strandline.table.json=true")
    samples = Samples()
    orders = [samples.order(number, number) for number in range(1000)]
    values = [*(framed(schema_id, order) for order in orders), b"no schema", None]
    producer = producer_of(cluster)
    for value in values:
        producer.produce("orders", value)
    assert producer.flush(60) == 0
    offload(cluster, "orders")
    wait_for_table(cluster, "orders")
    for engine in ENGINES:
        rows, _ = query(cluster.first, engine, "orders")
        found = [(row.value or row.value_bytes, row.value_json and json.loads(row.value_json)) for row in rows]
        require_equal(f"{engine}, value_json", found, list(itertools.zip_longest(values, orders)))
    measured(f"three engines read {len(orders)} Avro values as JSON")


def predict_sizes(machine, cluster, proxy):
    loads = [("clicks", "lz4", "json_clicks"), ("log", "none", "application_log"), ("avro", "zstd", "avro_orders")]
    for topic, _, _ in loads:
        cluster.create(topic, PARTITIONS, REMOTE)
    produce(cluster, [(topic, codec, generate(machine.directory, stream, 10**7), 1) for topic, codec, stream in loads])
    for topic, codec, stream in loads:
        offload(cluster, topic)
        plain = objects_of(cluster, proxy, topic)
        predicted = predicted_bytes(cluster, topic)
        convert(cluster, topic)
        stored = converted_bytes(cluster, proxy, topic, plain.keys())
        measured(f"{stream}, {codec}: {sum(plain.values())} bytes become {stored}, and --what-if has {predicted / stored:.3f} of that")
        assert abs(predicted / stored - 1) <= 0.15


def case(machine, proxy):
    """Only the engines use the proxy."""
    cluster = Cluster(machine, 3, f"{PROPERTIES}\n{NO_BUNDLES}")
    for node in cluster.nodes:
        node.config.write_text(f"{node.config.read_text()}\nstrandline.registry.listener=127.0.0.1:{8080 + node.number}\n")
    cluster.start()
    query_one_hour(cluster, proxy)
    query_json(cluster)
    predict_sizes(machine, cluster, proxy)


main(lambda machine: case(machine, Proxy()))
