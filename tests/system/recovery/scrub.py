"""Plants 200 faults in the bucket, and scrubs while retention deletes other objects.

Usage: scrub.py DIRECTORY
"""

import itertools
import random
import threading
import time

import boto3
from cluster import ENDPOINT, INTERVAL, TINY_SEGMENTS, Cluster, main, measured, metric, value_of
from confluent_kafka import Producer
from machine import KEY, wait_for

S3 = boto3.client("s3", "us-east-1", endpoint_url=ENDPOINT, aws_access_key_id=KEY[0], aws_secret_access_key=KEY[1])
RETENTION = "strandline.remote.restore.point.retention.ms"
FAULTS = itertools.cycle(["missing", "truncated", "corrupt", "swapped"])


def listed(part):
    pages = S3.get_paginator("list_objects_v2").paginate(Bucket="bucket", Prefix=f"prefix/{part}/")
    return {entry["Key"].removeprefix("prefix/") for page in pages for entry in page.get("Contents", [])}


def get(key):
    return S3.get_object(Bucket="bucket", Key=f"prefix/{key}")["Body"].read()


def plant(keys, suffix, count):
    """Returns the former contents of the faulty objects."""
    intact, *victims = random.sample(sorted(key for key in keys if key.endswith(suffix)), count + 1)
    originals = {key: get(key) for key in victims}
    for key, fault in zip(victims, FAULTS, strict=False):
        body = bytearray(originals[key])
        at = random.randrange(len(body))
        body[at] ^= 1
        if fault == "missing":
            S3.delete_object(Bucket="bucket", Key=f"prefix/{key}")
        else:
            bodies = {"truncated": body[:at], "corrupt": body, "swapped": get(intact)}
            S3.put_object(Bucket="bucket", Key=f"prefix/{key}", Body=bytes(bodies[fault]))
    return originals


def fill(cluster, topic, partitions, segments, configs=""):
    """Returns the keys of the new topic's objects."""
    before = {key.split("/")[1] for key in listed("segments")}
    cluster.create(topic, partitions, f"{TINY_SEGMENTS} {configs}")
    cluster.fill(topic, partitions, segments)
    return {key for key in listed("segments") if key.split("/")[1] not in before}


def churn(cluster):
    producer = Producer({**cluster.client, "batch.num.messages": 1})
    for number in itertools.count():
        producer.produce("expiring", value_of(0, number))
        producer.flush(30)
        time.sleep(0.03)


def case(machine):
    random.seed(0)
    cluster = Cluster(machine, 3, f"{INTERVAL}=-1\n{RETENTION}=1000").start()
    paged = fill(cluster, "paged", 9, 150)
    replicated, single = fill(cluster, "replicated", 8, 20), fill(cluster, "single", 2, 20, "local.retention.bytes=1")
    segments = [node.directory / "logs" for node in cluster.nodes]
    wait_for("local retention", lambda: all(len(list(logs.glob("single-*/*.log"))) == 2 for logs in segments))
    cluster.set_interval(300)
    cluster.create("expiring", 2, f"{TINY_SEGMENTS} retention.bytes=10000 local.retention.bytes=1")
    threading.Thread(target=churn, args=[cluster], daemon=True).start()

    wait_for("uploads", lambda: sum(cluster.offsets("expiring", "earliest")) > 0)
    passes = 0
    while passes < 10 or sum(cluster.offsets("expiring", "earliest")) < 500:
        # While retention overtakes the uploads, the topic has no remote segment, and its scrub fails.
        of_topic = cluster.tier("scrub --topic expiring", lambda report: 0 if report["objects"] else 1)
        assert cluster.tier("scrub")["faults"] == of_topic["faults"] == []
        passes += 2 if of_topic["objects"] else 0
    assert sum(metric(node, 'strandline_remote_requests_total{op="delete"') for node in cluster.nodes) > 0

    logs, lost = plant(replicated, ".log", 100), plant(single, ".log", 12)
    planted = {*logs, *lost, *plant(replicated, ".side", 80), *plant(paged, ".page", 8)}
    found = [fault["object"] for fault in cluster.tier("scrub", 1)["faults"]]
    assert sorted(found) == sorted(planted), planted.symmetric_difference(found)
    unrepaired = [fault for fault in cluster.tier("scrub --repair", 1)["faults"] if not fault["repaired_from"]]
    assert {fault["object"] for fault in unrepaired} == set(lost), [fault for fault in unrepaired if fault["object"] not in lost]
    for fault in unrepaired:
        partition, offset = int(fault["object"].split("/")[2]), int.from_bytes(lost[fault["object"]][:8])
        assert fault["offsets"] == [{"topic": "single", "partition": partition, "first_offset": offset, "last_offset": offset}]
    assert {fault["object"] for fault in cluster.tier("scrub", 1)["faults"]} == set(lost)
    assert all(get(key) == original for key, original in logs.items())

    # A clone fails if its restore point expires first.
    cluster.tool("kafka-configs", f"--alter --entity-type brokers --entity-default --add-config {RETENTION}=600000")
    # A clone has no local copy of the remote segments.
    for topic, partitions, records in [("replicated", 8, 21), ("paged", 9, 151)]:
        cluster.tier(f"clone --topic {topic} --to {topic}-clone")
        values = [message.value() for message in cluster.read(f"{topic}-clone", partitions)]
        assert values == list(itertools.starmap(value_of, itertools.product(range(partitions), range(records))))
    measured(f"{len(found)} faults found, {len(lost)} without a copy, the others repaired; no false alarm in {passes} passes")


main(case)
