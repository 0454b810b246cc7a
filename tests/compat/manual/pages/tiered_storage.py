"""Runs docs/TIERED-STORAGE.md. After each procedure, the topic `events` must have its records at their offsets."""

import json
import os
import re
import shutil
import time

from manual.clusters import secured_cluster
from manual.page import Page
from manual.terminal import Terminal, node_command, wait_for

# The page writes this many records.
EVENTS = 300_000
NODES = (1, 2, 3)
STATUS = r"strandline cluster status"
OUTAGE = "Outages of the store"
ALTER = "kafka-configs.sh --alter --entity-type topics --entity-name events --add-config"

Record = tuple[int, int, str]


def offsets(terminal: Terminal, topic: str, which: str) -> int:
    """The sum over all partitions."""
    return sum(int(line.split(":")[2]) for line in terminal.shell(f"kafka-get-offsets.sh --topic {topic} --time {which}").split())


def records(terminal: Terminal, topic: str) -> list[Record]:
    """The partition, offset and value of every record, in this order."""
    count = offsets(terminal, topic, "latest") - offsets(terminal, topic, "earliest")
    consume = f"kafka-console-consumer.sh --topic {topic} --from-beginning --max-messages {count} --timeout-ms 30000"
    lines = terminal.shell(f"{consume} --formatter-property print.partition=true --formatter-property print.offset=true").splitlines()
    rows = (re.sub(r"Partition:|Offset:", "", line).split("\t") for line in lines)
    return sorted((int(partition), int(offset), value) for partition, offset, value in rows)


def stop_all(terminal: Terminal) -> None:
    for number in NODES:
        terminal.stop_node(number)


def start_all(terminal: Terminal) -> None:
    for number in NODES:
        terminal.start_node(number)
    terminal.wait_for_servers()
    terminal.wait_until("strandline cluster status")


def produce(terminal: Terminal, count: int) -> None:
    """Continues the page's sequence, in which each value is its offset plus one."""
    written = terminal.notes.get("written", EVENTS)
    terminal.shell(f"seq {written + 1} {written + count} | kafka-console-producer.sh --topic events")
    terminal.notes["written"] = written + count


def has_all_records(terminal: Terminal, start_offset: int = 0) -> bool:
    end_offset = terminal.notes.get("written", EVENTS)
    return records(terminal, "events") == [(0, offset, str(offset + 1)) for offset in range(start_offset, end_offset)]


def upload_more(terminal: Terminal, store: str) -> None:
    """Waits until new records of `events` are in the directory `store`, and no longer on the leader's disk."""
    end_offset = offsets(terminal, "events", "latest")
    produce(terminal, 170_000)
    wait_for("local retention", lambda: offsets(terminal, "events", "earliest-local") > end_offset, 120)
    assert any(terminal.directory.glob(f"{store}/segments/**/*.log"))


page = Page("docs/TIERED-STORAGE.md", secured_cluster, is_task_page=True)
page.expect(r"strandline tier status --topic", within=120)
page.expect(r"kafka-console-consumer", exact=r"\d+")
page.expect(STATUS, within=60)
page.expect(STATUS, under=OUTAGE, status=4)
page.expect(r"strandline tier status --verify", within=30, exact=r"\d+ faults")
page.expect(r"strandline tier orphans", exact=r"\d+ orphan")
page.expect(r"kafka-get-offsets", within=60)
page.expect(r"strandline tier scrub", exact=r"\d+ faulty")


@page.check(r"strandline tier status --topic")
def the_oldest_records_are_only_remote(terminal: Terminal, output: str) -> bool:
    return offsets(terminal, "events", "earliest-local") > EVENTS // 2


@page.check(r"kafka-console-consumer")
def both_tiers_are_readable(terminal: Terminal, output: str) -> bool:
    return has_all_records(terminal)


@page.before(STATUS, under=OUTAGE)
def write_during_an_outage(terminal: Terminal) -> None:
    terminal.shell("mv bucket unreachable")
    produce(terminal, 1000)


@page.after(STATUS, under=OUTAGE)
def end_the_outage(terminal: Terminal) -> None:
    terminal.shell("mv --no-target-directory unreachable bucket")


@page.check(r"strandline tier status --verify")
def the_outage_has_lost_nothing(terminal: Terminal, output: str) -> bool:
    return has_all_records(terminal)


@page.before(r"strandline tier orphans$")
def leave_an_orphan(terminal: Terminal) -> None:
    """A second upload of the first segment, two days ago."""
    segment = min(terminal.directory.glob("bucket/segments/**/*.log"))
    orphan = terminal.notes["orphan"] = segment.with_stem(segment.stem[:-8] + "5c01d2e7")
    shutil.copy(segment, orphan)
    os.utime(orphan, (time.time() - 2 * 86400,) * 2)


@page.check(r"strandline tier orphans --delete")
def only_the_orphan_is_deleted(terminal: Terminal, output: str) -> bool:
    terminal.shell("strandline tier scrub")
    return not terminal.notes["orphan"].exists()


@page.check(rf"{ALTER} remote.log.copy.disable")
def remote_segments_stay_readable(terminal: Terminal, output: str) -> bool:
    return has_all_records(terminal)


@page.check(r"kafka-get-offsets")
def only_the_local_records_remain(terminal: Terminal, output: str) -> bool:
    start_offset = terminal.notes["start offset"] = int(output.split(":")[2])
    return start_offset > 0 and has_all_records(terminal, start_offset)


@page.before(r"mkdir -m 700 archive")
def enable_it_again(terminal: Terminal) -> None:
    terminal.shell(f"{ALTER} remote.storage.enable=true,remote.log.copy.disable=false,local.retention.ms=1000")
    upload_more(terminal, "bucket")


@page.before(STATUS, under="Further stores")
def restart_one_at_a_time(terminal: Terminal) -> None:
    for number in NODES:
        terminal.wait_until(f"strandline cluster can-stop {number}")
        terminal.stop_node(number)
        terminal.start_node(number)
        terminal.wait_for_servers()
    upload_more(terminal, "archive")


@page.check(STATUS, under="Further stores")
def both_stores_are_readable(terminal: Terminal, output: str) -> bool:
    return has_all_records(terminal, terminal.notes["start offset"])


@page.before(r"strandline tier scrub")
def move_the_prefix(terminal: Terminal) -> None:
    """The old prefix is gone before the start, so no read can come from it."""
    stop_all(terminal)
    terminal.shell("cp -a bucket moved && rm -r bucket")
    terminal.shell(r"sed -i '/^strandline.remote.store.url=/s/bucket$/moved/' node?.properties")
    start_all(terminal)


@page.check(r"strandline tier scrub")
def the_moved_segments_are_readable(terminal: Terminal, output: str) -> bool:
    return has_all_records(terminal, terminal.notes["start offset"])


@page.check(r"kafka-configs.sh .* --delete-config strandline.remote.store.id")
def an_empty_store_is_accepted(terminal: Terminal, output: str) -> bool:
    """The adoption is needed only if a garbage collection has written the id again."""
    stop_all(terminal)
    terminal.shell("mkdir -m 700 empty && sed -i '/^strandline.remote.store.url=/s/moved$/empty/' node?.properties")
    marker = terminal.directory / "empty/strandline-store.json"
    servers = [terminal.start(node_command(number)) for number in NODES]

    def adoptions() -> list[str]:
        return re.findall(r"it has no marker.* (strandline.remote.store.adopt=\S+)", "\n".join(server.text() for server in servers))

    wait_for("a claim or an error", lambda: marker.exists() or adoptions())
    if found := adoptions():
        for number in NODES:
            terminal.kill_node(number)
            terminal.shell(f"echo {found[0]} >>node{number}.properties")
        for number in NODES:
            terminal.start_node(number)
    terminal.wait_for_servers()
    start_offset = offsets(terminal, "events", "earliest-local")
    request = {"version": 1, "partitions": [{"topic": "events", "partition": 0, "offset": start_offset}]}
    (terminal.directory / "offsets.json").write_text(json.dumps(request))
    terminal.shell("kafka-delete-records.sh --offset-json-file offsets.json")
    wait_for("the claim of the empty store", marker.exists)
    return has_all_records(terminal, start_offset)
