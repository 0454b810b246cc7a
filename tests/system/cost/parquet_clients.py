"""Four clients read the same records from three nodes before a conversion to Parquet, after it, and after the way back.

Usage: parquet_clients.py DIRECTORY
"""

import itertools
import time

from cluster import main, measured
from machine import wait_for
from parquet_readers import CONSUMERS, consume, require_equal, scan
from parquet_streams import generate, produce
from parquet_topics import PROPERTIES, SMALL_SEGMENTS, convert, convert_back, formats_of, require_rows_for_all_batches
from parquet_writer import CODECS, Writer
from proxy import Proxy
from topics import REMOTE, offload

ISOLATIONS = ["read_committed", "read_uncommitted"]
PARTITIONS = 3


def case(machine, proxy):
    """The topics whose names begin with `gzip` have only the codecs of KafkaJS."""
    cluster = proxy.cluster(machine, 3, PROPERTIES)
    expected = {isolation: [] for isolation in ISOLATIONS}
    topics = {"codecs": "", "gzip": "", "gzip-append-time": "message.timestamp.type=LogAppendTime", "java": ""}
    for topic, configs in topics.items():
        # The batches of Java's producer fill several blocks of a file.
        cluster.create(topic, PARTITIONS, f"{REMOTE} {configs} {SMALL_SEGMENTS if topic != 'java' else ''}")
    for topic in ("codecs", "gzip", "gzip-append-time"):
        writer = Writer(cluster, topic, PARTITIONS, topic)
        writer.interleave(CODECS if topic == "codecs" else ["none", "gzip"], 300)
        writer.plain("gzip", PARTITIONS, b"large " * 100000 if topic == "gzip" else None)
        assert writer.aborted
        for isolation in ISOLATIONS:
            expected[isolation] += writer.records(isolation)
    clicks = generate(machine.directory, "json_clicks", 10**6)
    produce(cluster, [("java", codec, clicks, 1) for codec in CODECS])
    from_java = scan(cluster, "java", PARTITIONS)
    assert len(from_java) == sum(cluster.offsets("java", "latest")) > 0
    for topic in topics:
        offload(cluster, topic)

    def compare(stage):
        for isolation, client in itertools.product(ISOLATIONS, ["librdkafka", *CONSUMERS]):
            records = [record for record in expected[isolation] + from_java if client != "KafkaJS" or record.topic.startswith("gzip")]
            require_equal(f"{client}, {isolation}, {stage}", consume(cluster, client, isolation, records), records)
        counts = [len(records) + len(from_java) for records in expected.values()]
        measured(f"{stage}: four clients read {counts[0]} committed records, and {counts[1]} with the aborted ones")

    compare("as plain segments")
    for topic in topics:
        convert(cluster, topic)
    wait_for("the deletion of the bundles", lambda: time.sleep(0.5) or formats_of(proxy, proxy.objects()) == {"parquet"})
    compare("as Parquet")
    require_rows_for_all_batches(cluster)
    for topic in topics:
        convert_back(cluster, topic)
    compare("converted back")


main(lambda machine: case(machine, Proxy()))
