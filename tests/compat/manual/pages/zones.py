"""Runs docs/ZONES.md on the example cluster, whose three brokers are in three racks."""

import re
import time

from manual import ROOT, Failure
from manual.clusters import secured_cluster
from manual.page import Page

PATH = "docs/ZONES.md"
# Twice the relay's threshold, all for broker 1.
RECORDS_PER_SECOND = 20
RECORD_BYTES = 100_000


def producer(records):
    """Has the page's settings for Java."""
    row = re.search(r"^\| Java \|.*", (ROOT / PATH).read_text(), re.M)[0]
    settings = " ".join(f"--command-property {setting}" for setting in re.findall(r"`([a-z.]+=\d+)`", row))
    load = f"--num-records {records} --record-size {RECORD_BYTES} --throughput {RECORDS_PER_SECOND}"
    return f"kafka-producer-perf-test.sh --topic clicks {load} {settings}"


LOAD = producer(600 * RECORDS_PER_SECOND)


def cluster_with_clicks(terminal):
    secured_cluster(terminal)
    terminal.shell("kafka-topics.sh --create --topic clicks --replica-assignment 1:2:3")
    terminal.start(LOAD)


def bytes_by_path(metrics):
    return {path: float(count) for path, count in re.findall(r'^strandline_relay_bytes_total\{.*path="(\w+)".* (\S+)$', metrics, re.M)}


def relayed_bytes(terminal):
    metrics = terminal.shell('curl -sS --cacert ca.pem -u "metrics:$(cat secrets/metrics)" https://localhost:9644/metrics')
    return bytes_by_path(metrics).get("relay", 0)


page = Page(PATH, cluster_with_clicks, is_task_page=True)
# A busy machine can make the producer seem slow, which means a minute without the relay.
page.expect(r"strandline tier cost|curl ", within=200)


@page.check(r"strandline tier cost.*--what-if")
def a_saving_is_predicted(terminal, output):
    totals = re.search(r"--what-if: ([\d.]+) instead of ([\d.]+)", output)
    return totals and float(totals[1]) < float(totals[2]) and relayed_bytes(terminal) == 0


@page.check(r"curl ")
def most_bytes_are_relayed(terminal, output):
    paths = bytes_by_path(output)
    return paths.get("relay", 0) > max(2 * paths.get("direct", 0), 20_000_000)


@page.check(r"strandline tier cost", under="Check the relay")
def a_saving_is_measured(terminal, output):
    return "The relay saves" in output


@page.check(r"kafka-configs.sh.*--delete-config")
def the_relay_stops_and_the_replicas_are_equal(terminal, output):
    # The page allows about a second for a switch.
    time.sleep(3)
    before = relayed_bytes(terminal)
    terminal.shell(producer(RECORDS_PER_SECOND))
    is_off = relayed_bytes(terminal) in (0, before)
    terminal.kill(LOAD)
    terminal.wait_until("test $(for n in 1 2 3; do cat node$n/clicks-0/*.log | sha256sum; done | sort -u | wc -l) = 1")
    if sum(segment.stat().st_size for segment in terminal.directory.glob("node2/clicks-0/*.log")) < before / 2:
        raise Failure("a follower lacks the relayed records")
    return is_off
