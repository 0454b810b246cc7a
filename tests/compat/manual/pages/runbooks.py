"""Runs docs/RUNBOOKS.md, and provokes each failure whose output the page shows."""

import re
import shutil
import signal
import socket

from processes import KEY, launch

from manual.page import Page
from manual.pages.operations import OUTAGE_TIME, QUORUM_ROLE, STATUS, adjusted_cluster
from manual.terminal import node_command

GONE = "A broker is gone"
FULL = "A disk is full"
LOST = "A disk is lost"
QUORUM = "The quorum is lost"
STORE = "The object store is down"
OUTAGE = "A disk would not last through an outage"
POOL = "A pool is full"
CHANGE_ALL_BROKERS = "kafka-configs.sh --alter --entity-type brokers --entity-default"


def append(terminal, node, settings):
    with open(terminal.directory / f"node{node}.properties", "a") as file:
        file.write(settings)


def start_store(terminal):
    terminal.notes["store"] = terminal.start_minio("example")


def stop_store(terminal):
    terminal.notes["store"].kill()
    terminal.notes["store"].wait()


def use_minio(terminal):
    """A directory can neither be down nor deny a request."""
    start_store(terminal)
    terminal.shell("sed -i '/^strandline.remote.store.url=/d' node?.properties")
    settings = (
        "strandline.remote.store.url=s3://example/cluster-1\n"
        "strandline.remote.store.endpoint=http://127.0.0.1:9000\n"
        "strandline.remote.store.region=us-east-1\n"
        f"strandline.remote.store.access.key.id={KEY[0]}\n"
        f"strandline.remote.store.secret.access.key={KEY[1]}\n"
        "remote.log.manager.task.interval.ms=1000\n"
    )
    for node in (1, 2, 3):
        append(terminal, node, settings)


def create_uploaded_topic(terminal, topic, replicas):
    terminal.shell(f"kafka-topics.sh --create --topic {topic} --replica-assignment {replicas} --config segment.bytes=1048576")
    terminal.shell(f"seq 1 150000 | kafka-console-producer.sh --topic {topic}")
    terminal.wait_until(f"kafka-get-offsets.sh --topic {topic} --time latest-tiered | grep -E ':0:[1-9]'")


def expect_text(command, text, **where):
    """The command is repeated until the failure has developed fully."""

    @page.check(command, **where)
    def shows_the_failure(_, output):
        return re.search(text, output)


page = Page("docs/RUNBOOKS.md", lambda terminal: adjusted_cluster(terminal, use_minio), is_task_page=True)
page.expect(STATUS, within=90, varies=rf"{OUTAGE_TIME}|segments/\S+")
for heading in (GONE, FULL, LOST):
    page.expect(STATUS, under=heading, nth=1, status=3)
for heading, nth in ((QUORUM, 1), (STORE, 1), (STORE, 3), (OUTAGE, 1)):
    page.expect(STATUS, under=heading, nth=nth, status=4)
expect_text(STATUS, r"voter 3 is unreachable\n  broker 3 is down", under=GONE, nth=1)
expect_text(STATUS, r"broker 3 has the full log directory .*\n.*under-replicated", under=FULL, nth=1)
expect_text(STATUS, r"broker 3 has the failed log directory .*\n.*under-replicated", under=LOST, nth=1)
expect_text(STATUS, r"quorum +(no leader|.*2 \(unreachable\), 3 \(unreachable\))", under=QUORUM, nth=1)
expect_text(STATUS, r"fail on broker\(s\) 1, 2, 3: .*Connection refused", under=STORE, nth=1)
expect_text(STATUS, r"fail on broker\(s\) 1, 2, 3: .*SignatureDoesNotMatch", under=STORE, nth=3)
expect_text(STATUS, r"(  broker .* at .*iB can be evicted\n?){3}", under=OUTAGE)
expect_text(STATUS, r"pool connections .* the largest user", under=POOL)
expect_text(r"kafka-topics.sh --describe --unavailable-partitions", r"Topic: audit")
expect_text(r"kafka-topics.sh --describe --under-replicated-partitions", r"\A[^\n]*Topic: orders\s+Partition: 0[^\n]*\s*\Z")
expect_text(r"strandline tier restore-points", r"Connection refused")
page.expect(r"strandline check", status=1, varies=r"probe/\S+")
page.expect(r"strandline health|strandline tier (status --verify|restore-points)|kafka-topics.sh --describe", within=60)
page.expect(r"strandline tier restore-points", varies=r"restore point: .*(?=Connection refused)")
page.expect(r"kafka-metadata-quorum.sh describe", within=60, varies=QUORUM_ROLE)
page.mention(r"strandline link status")


@page.before(STATUS, under=GONE, nth=1)
def kill_node_3(terminal):
    terminal.kill_node(3)


@page.before(r"kafka-topics.sh --describe --unavailable-partitions")
def kill_the_only_replica(terminal):
    create_uploaded_topic(terminal, "audit", "3")
    terminal.kill_node(3)


@page.check(r"kafka-leader-election.sh")
def remote_records_are_readable(terminal, _):
    return terminal.shell("kafka-console-consumer.sh --topic audit --from-beginning --max-messages 1 --timeout-ms 60000") == "1\n"


@page.before(STATUS, under=FULL, nth=1)
def fill_the_disk(terminal):
    """The reserve takes all free space, which needs no file system of the test's own."""
    terminal.start_node(3)
    terminal.wait_for_servers()
    terminal.wait_until(STATUS)
    terminal.shell(f"kafka-configs.sh --alter --entity-type brokers --entity-name 3 --add-config strandline.log.dir.reserved.bytes={2**60}")


@page.before(STATUS, under=LOST, nth=1)
def lose_a_second_disk(terminal):
    disk = terminal.directory / "node3-disk2"
    terminal.stop_node(3)
    append(terminal, 3, f"log.dirs={terminal.directory}/node3,{disk}\n")
    terminal.start_node(3)
    terminal.wait_for_servers()
    terminal.shell("kafka-topics.sh --create --topic clicks --partitions 4")
    terminal.wait_until(f"ls {disk} | grep clicks && {STATUS}")
    shutil.move(disk, terminal.root / "lost-disk")


@page.before(r"strandline server node3", under=LOST)
def mount_an_empty_disk(terminal):
    terminal.stop_node(3)
    (terminal.directory / "node3-disk2").mkdir()


@page.before(r"mv node3 ")
@page.before(r"mv node3/")
def stop_node_3(terminal):
    terminal.stop_node(3)


@page.after(r"mv node3 ")
def return_to_one_disk(terminal):
    terminal.shell("sed -i '/node3-disk2$/d' node3.properties")


@page.check(r"kafka-metadata-quorum.sh describe")
def the_new_directory_votes(terminal, output):
    directory_id = terminal.shell("sed -n 's/^directory.id=//p' node3/meta.properties").strip()
    return directory_id in output and "Observer" not in output


@page.before(STATUS, under=QUORUM, nth=1)
def kill_two_nodes(terminal):
    """The signals come first, so that the quorum has no time to fence one of the two."""
    terminal.wait_until(STATUS)
    for node in (2, 3):
        terminal.servers[node_command(node)].send(signal.SIGKILL)
    terminal.kill_node(2)
    terminal.kill_node(3)


@page.before(r"kafka-topics.sh --describe --under-replicated-partitions")
def corrupt_a_file_of_a_log(terminal):
    terminal.stop_node(3)
    (terminal.directory / "node3/orders-0/partition.metadata").write_text("corrupt")
    terminal.start(node_command(3), ready="kafka-broker-api-versions.sh | grep 'id: 3'")
    terminal.wait_for_servers()


@page.before(STATUS, under=STORE, nth=1)
def take_the_store_down(terminal):
    terminal.wait_until(STATUS, 120)
    stop_store(terminal)


@page.before(r"kafka-configs.sh", under=OUTAGE)
def take_the_store_down_after_an_upload(terminal):
    create_uploaded_topic(terminal, "events", "1:2:3")
    take_the_store_down(terminal)


@page.before(r"strandline tier restore-points")
def fail_a_restore_point(terminal):
    take_the_store_down(terminal)
    terminal.shell(f"{CHANGE_ALL_BROKERS} --add-config strandline.remote.restore.point.interval.ms=2000")


@page.after(r"strandline tier restore-points")
def let_restore_points_succeed(terminal):
    start_store(terminal)
    terminal.shell(f"{CHANGE_ALL_BROKERS} --delete-config strandline.remote.restore.point.interval.ms")


page.before(STATUS, under=STORE, nth=2)(start_store)
page.before(r"strandline tier status --verify")(start_store)


@page.before(STATUS, under=STORE, nth=3)
def change_the_key_of_the_store(terminal):
    stop_store(terminal)
    variables = {"MINIO_ROOT_USER": KEY[0], "MINIO_ROOT_PASSWORD": "another-secret", "HOME": terminal.root}
    terminal.notes["store"] = launch(terminal.notes["store"].args, terminal.root / "denying-minio.log", variables)
    terminal.stores.append(terminal.notes["store"])


@page.after(STATUS, under=STORE, nth=3)
def restore_the_key_of_the_store(terminal):
    """A broker remembers the denial for a day or until it stops, and would not evict in the next runbook."""
    stop_store(terminal)
    start_store(terminal)
    for node in (1, 2, 3):
        terminal.stop_node(node)
        terminal.start_node(node)
        terminal.wait_for_servers()


@page.before(STATUS, under=POOL)
def leak_connections(terminal):
    terminal.wait_until(STATUS, 120)
    terminal.shell("kafka-configs.sh --alter --entity-type brokers --entity-name 2 --add-config max.connections=20")
    terminal.notes["leaked"] = [socket.create_connection(("127.0.0.1", 9093)) for _ in range(30)]


@page.after(STATUS, under=POOL)
def close_the_leaked_connections(terminal):
    for connection in terminal.notes.pop("leaked", []):
        connection.close()
