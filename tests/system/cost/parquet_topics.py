"""Changes the format of a topic, waits for its table, and finds its objects."""

import base64
import json
import re
import time

from cluster import metric
from machine import page, wait_for

FORMAT = "strandline.remote.format"
PARQUET = f"{FORMAT}=parquet"
SMALL_SEGMENTS = "internal.segment.bytes=100000"
# A file that has left its table stays long enough for a query.
PROPERTIES = """
strandline.table.interval.ms=200
strandline.table.file.retention.ms=60000
remote.log.manager.task.retry.backoff.max.ms=500
group.initial.rebalance.delay.ms=0
"""
# The objects of a topic are then all in its own folder.
NO_BUNDLES = "strandline.remote.bundle.segment.bytes=0"


def status_of(cluster, topic):
    """`None` if the topic has neither a table nor a Parquet file."""
    text = None

    def responds():
        nonlocal text
        return (text := page(f"http://127.0.0.1:{9640 + cluster.first.number}/tier/tables"))

    wait_for("the status of the tables", responds)
    return next((status for status in json.loads(text) if status["topic"] == topic), None)


def wait_for_table(cluster, topic, ends=None, seconds=120):
    """Waits until the table has all offsets below `ends`, by default all of the topic. Returns the table's summary."""
    wanted = {str(partition): end for partition, end in enumerate(ends or cluster.offsets(topic, "latest"))}
    status = None

    def is_complete():
        nonlocal status
        time.sleep(0.2)
        status = status_of(cluster, topic)
        table = status and status["table"]
        return table and (table["end_offsets"], table["missing_offsets"], table["plain_segments"]) == (wanted, [], 0)

    try:
        wait_for(f"a table of {topic} up to {wanted}", is_complete, seconds)
    except TimeoutError as error:
        error.add_note(f"the last status: {status}")
        raise
    return status["table"]


def convert(cluster, topic):
    cluster.alter(topic, PARQUET)
    return wait_for_table(cluster, topic)


def convert_back(cluster, topic):
    cluster.alter(topic, f"{FORMAT}=segment")
    wait_for(f"plain segments of {topic}", lambda: time.sleep(0.2) or status_of(cluster, topic) is None, 120)


def require_rows_for_all_batches(cluster):
    """A broker stores a batch verbatim if its rows differ, which consumers cannot notice."""
    for name in ("differing_blocks", "omitted_batches"):
        assert sum(metric(node, f"strandline_remote_parquet_{name}_total") for node in cluster.nodes) == 0, name


def id_of(cluster, topic):
    """As the keys of objects have it."""
    printed = re.search(r"TopicId: (\S+)", cluster.tool("kafka-topics", f"--describe --topic {topic}"))[1]
    return base64.urlsafe_b64decode(printed + "==").hex()


def objects_of(cluster, proxy, topic):
    """The sizes of the topic's segments and side objects, by key."""
    return proxy.objects(f"segments/{id_of(cluster, topic)}/")


def files_of(cluster, proxy, topic):
    """The partition and the base offset of each segment, by key."""
    keys = [key for key in objects_of(cluster, proxy, topic) if key.endswith(".log")]
    return {key: tuple(map(int, re.search(r"/(\d+)/(\d{20})-", key).groups())) for key in keys}


def formats_of(proxy, keys):
    """The formats of the segments among `keys`, by their first bytes."""
    heads = (proxy.store.get_object(Bucket="bucket", Key=key, Range="bytes=0-3")["Body"].read() for key in keys if key.endswith(".log"))
    return {"parquet" if head == b"PAR1" else "segment" for head in heads}


def converted_bytes(cluster, proxy, topic, plain_keys):
    """The bytes of a converted topic in the bucket, with side objects and Iceberg's metadata."""
    wait_for("the deletion of the plain segments", lambda: time.sleep(0.2) or not objects_of(cluster, proxy, topic).keys() & plain_keys)
    objects = objects_of(cluster, proxy, topic)
    assert formats_of(proxy, objects) == {"parquet"}
    return sum(objects.values()) + sum(proxy.objects(f"tables/{id_of(cluster, topic)}/").values())


def predicted_bytes(cluster, topic):
    report = cluster.tier(f"cost --topic {topic} --what-if {PARQUET}")
    return report["topics"][0]["remote_bytes"]
