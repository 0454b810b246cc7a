"""Runs docs/DISASTER-RECOVERY.md. After each procedure, the records must be back at their offsets."""

import re
import shutil

from manual.clusters import cluster_in_use
from manual.page import Page
from manual.pages.tiered_storage import EVENTS, records, start_all, stop_all
from manual.terminal import Terminal

RESTORE = "Restoring a cluster"
UNDO = "Undoing a restore"
STATUS = r"strandline cluster status"


def cluster_with_remote_segments(terminal: Terminal) -> None:
    """The oldest records of `events` are only in remote segments, and those of `orders` only in tails."""
    cluster_in_use(terminal)
    terminal.shell("kafka-topics.sh --create --topic events --config segment.bytes=1048576 --config local.retention.ms=1000")
    terminal.shell(f"seq 1 {EVENTS} | kafka-console-producer.sh --topic events")
    terminal.wait_until("kafka-get-offsets.sh --topic events --time earliest-local | grep -v ':0$'", 120)
    terminal.notes |= {topic: records(terminal, topic) for topic in ("events", "orders")}
    assert (len(terminal.notes["events"]), len(terminal.notes["orders"])) == (EVENTS, 100)


def has_all_records(terminal: Terminal) -> bool:
    return all(records(terminal, topic) == terminal.notes[topic] for topic in ("events", "orders"))


def cluster_id(terminal: Terminal, directory: str) -> str:
    return terminal.shell(f"sed -n 's/^cluster.id=//p' {directory}/meta.properties").strip()


def lose_the_cluster(terminal: Terminal) -> None:
    """Steps 1 and 2 of the restore, as the page prints them."""
    stop_all(terminal)
    shutil.rmtree(terminal.directory / "lost")
    for command in page.commands():
        if RESTORE in command.headings and re.match(r"(mkdir|mv|cp|sed) ", command.text):
            terminal.shell(command.text)


page = Page("docs/DISASTER-RECOVERY.md", cluster_with_remote_segments, is_task_page=True)
page.expect(STATUS, within=60)
page.expect(STATUS, under=RESTORE, exact=r"voters .*")
page.expect(r"strandline tier restore node1.properties --dry-run", exact=r"Topic (events|orders): .* offsets")
page.expect(r"strandline tier restore-points node1", within=90)
page.expect(r"kafka-consumer-groups.sh --describe", exact=r"50 100 50", within=30)
page.expect(r"kafka-consumer-groups.sh --group", is_unordered=True)
page.expect(r"strandline tier scrub$", status=1, exact=r"\d+ faulty, \d+ repaired")
page.expect(r"strandline tier scrub --repair", exact=r"\d+ faulty, \d+ repaired")


@page.before(r"mkdir lost$")
def stop_after_a_restore_point(terminal: Terminal) -> None:
    """The next restore point is a minute away, so the dry run always announces its wait."""
    terminal.shell("strandline tier restore-points --create")
    stop_all(terminal)


@page.check(r"strandline tier restore node1.properties --dry-run")
def the_dry_run_writes_nothing(terminal: Terminal, output: str) -> bool:
    return not (terminal.directory / "node1").exists() and not (terminal.directory / "bucket/restores").exists()


@page.check(STATUS, under=RESTORE)
def a_new_cluster_has_the_records(terminal: Terminal, output: str) -> bool:
    return cluster_id(terminal, "lost/node1") not in output and has_all_records(terminal)


@page.check(r"strandline tier restore --finish$")
def the_group_reads_the_other_half(terminal: Terminal, output: str) -> bool:
    """The user, its ACLs and the committed offsets are back."""
    consume = "kafka-console-consumer.sh --command-config app.properties --topic orders --group billing"
    rest = terminal.shell(f"{consume} --from-beginning --max-messages 50").split()
    return sorted(map(int, terminal.notes["consumed"] + rest)) == list(range(1, 101))


@page.before(r"strandline tier restore node1.properties --undo --dry-run")
def restore_by_mistake(terminal: Terminal) -> None:
    """The restored cluster lacks ten records, which only the old disks have."""
    point = terminal.shell("strandline tier restore-points --create").splitlines()[-1].split()[0]
    terminal.shell("seq 101 110 | kafka-console-producer.sh --topic orders")
    older, terminal.notes["orders"] = terminal.notes["orders"], records(terminal, "orders")
    lose_the_cluster(terminal)
    terminal.notes["old id"] = cluster_id(terminal, "lost/node1")
    terminal.shell(f"strandline tier restore node1.properties --point {point} --force")
    start_all(terminal)
    assert records(terminal, "orders") == older != terminal.notes["orders"]
    stop_all(terminal)


@page.check(STATUS, under=UNDO)
def the_old_cluster_has_its_records_and_its_prefix(terminal: Terminal, output: str) -> bool:
    terminal.shell("strandline tier restore-points --create")
    return terminal.notes["old id"] in output and has_all_records(terminal)


@page.before(r"strandline tier undelete")
def delete_after_the_last_restore_point(terminal: Terminal) -> None:
    terminal.shell("seq 111 120 | kafka-console-producer.sh --topic orders")
    terminal.notes["orders"] = records(terminal, "orders")
    terminal.shell("kafka-topics.sh --delete --topic orders")


@page.check(r"strandline tier undelete")
def the_last_records_are_back_too(terminal: Terminal, output: str) -> bool:
    return len(terminal.notes["orders"]) == 120 and has_all_records(terminal)


@page.check(r"kafka-consumer-groups.sh --group")
def the_group_reads_everything_again(terminal: Terminal, output: str) -> bool:
    consume = "kafka-console-consumer.sh --command-config app.properties --topic orders --group billing --max-messages 120"
    return sorted(map(int, terminal.shell(consume).split())) == list(range(1, 121))


@page.check(r"strandline tier clone")
def the_clone_is_an_equal_and_separate_topic(terminal: Terminal, output: str) -> bool:
    is_equal = records(terminal, "orders-copy") == terminal.notes["orders"]
    terminal.shell("echo test | kafka-console-producer.sh --topic orders-copy")
    return is_equal and records(terminal, "orders") == terminal.notes["orders"]


@page.before(r"strandline tier scrub$")
def lose_a_side_object(terminal: Terminal) -> None:
    terminal.notes["side object"] = min(terminal.directory.glob("bucket/segments/**/*.side"))
    terminal.notes["side object"].unlink()


@page.check(r"strandline tier scrub --repair")
def a_second_scrub_finds_no_fault(terminal: Terminal, output: str) -> bool:
    terminal.shell("strandline tier scrub")
    return terminal.notes["side object"].exists() and has_all_records(terminal)


@page.before(r"strandline tier restore node1.properties --salvage")
def lose_the_restore_points_too(terminal: Terminal) -> None:
    lose_the_cluster(terminal)
    for name in ("restore-points", "bundles"):
        shutil.rmtree(terminal.directory / "bucket" / name)


@page.check(r"strandline tier restore node1.properties --salvage")
def the_remote_records_are_back(terminal: Terminal, output: str) -> bool:
    start_all(terminal)
    end_offset = int(re.findall(r"end offset (\d+)", output)[0])
    return 0 < end_offset < EVENTS and records(terminal, "events") == terminal.notes["events"][:end_offset]
