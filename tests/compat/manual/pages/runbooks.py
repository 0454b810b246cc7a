"""Runs docs/RUNBOOKS.md, and provokes each failure whose output the page shows."""

import os
import re
import shutil
import signal
import socket
import sys

from processes import KEY, launch

from manual import ROOT
from manual.page import Page
from manual.pages.operations import OUTAGE_TIME, QUORUM_ROLE, STATUS, adjusted_cluster
from manual.terminal import node_command, wait_for

GONE = "A broker is gone"
FULL = "A disk is full"
HUNG = "A disk hangs"
LOST = "A disk is lost"
QUORUM = "The quorum is lost"
JOURNAL = "The flush journal is corrupt"
SEGMENT = "A segment is corrupt"
UNCLEANABLE = "A log is not compacted"
STORE = "The object store is down"
OUTAGE = "A disk would not last through an outage"
POOL = "A pool is full"
DEAD_LETTERS = "Dead letters are blocked"
CHANGE_ALL_BROKERS = "kafka-configs.sh --alter --entity-type brokers --entity-default"
METRICS_OF_NODE_3 = 'curl -sS --cacert ca.pem -u "metrics:$(cat secrets/metrics)" https://localhost:9646/metrics'
SOURCE_SERVER = "strandline server source.properties"
SOURCE = "localhost:9095"
# A listener of node 3 for transactions/hang.py, which does not authenticate.
PLAIN_LISTENER = "localhost:9096"
JOURNALED_LOAD = "kafka-producer-perf-test.sh --topic invoices --num-records 100000 --record-size 100 --throughput 200"
RELAYED_LOAD = "kafka-producer-perf-test.sh --topic views --num-records 100000 --record-size 1000 --throughput 20"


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


def adjust_settings(terminal):
    """Adds the settings that the later failures need and that only a start reads."""
    use_minio(terminal)
    for node in (1, 2, 3):
        append(terminal, node, f"strandline.link.old.bootstrap.servers={SOURCE}\n")
        append(terminal, node, "log.cleaner.backoff.ms=1000\nshare.coordinator.state.topic.num.partitions=1\n")
    terminal.shell(f"sed -i 's|^listeners=.*|&,PLAINTEXT://{PLAIN_LISTENER}|' node3.properties")
    terminal.shell("sed -i 's|^listener.security.protocol.map=.*|&,PLAINTEXT:PLAINTEXT|' node3.properties")
    append(terminal, 3, "transaction.partition.verification.enable=false\n")


def save_log_of_node_3(terminal, text):
    server = terminal.servers[node_command(3)]
    wait_for(f"node 3 logs {text}", lambda: re.search(f"{text}.*\n", server.raw.decode(errors="replace")))
    (terminal.directory / "node3.log").write_text(server.text() + "\n")


def flip_a_bit(path, position):
    with open(path, "r+b") as file:
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 1]))


def create_uploaded_topic(terminal, topic, replicas):
    terminal.shell(f"kafka-topics.sh --create --topic {topic} --replica-assignment {replicas} --config segment.bytes=1048576")
    terminal.shell(f"seq 1 150000 | kafka-console-producer.sh --topic {topic}")
    terminal.wait_until(f"kafka-get-offsets.sh --topic {topic} --time latest-tiered | grep -E ':0:[1-9]'")


def expect_text(command, text, **where):
    """The command is repeated until the failure has developed fully."""

    @page.check(command, **where)
    def shows_the_failure(_, output):
        return re.search(text, output)


page = Page("docs/RUNBOOKS.md", lambda terminal: adjusted_cluster(terminal, adjust_settings), is_task_page=True)
page.expect(STATUS, within=90, varies=rf"{OUTAGE_TIME}|segments/\S+")
for heading in (GONE, FULL, HUNG, LOST, JOURNAL, SEGMENT):
    page.expect(STATUS, under=heading, nth=1, status=3)
for heading, nth in ((QUORUM, 1), (STORE, 1), (STORE, 3), (OUTAGE, 1)):
    page.expect(STATUS, under=heading, nth=nth, status=4)
expect_text(STATUS, r"voter 3 is unreachable\n  broker 3 is down", under=GONE, nth=1)
expect_text(STATUS, r"broker 3 has the full log directory .*\n.*under-replicated", under=FULL, nth=1)
expect_text(STATUS, r"broker 3 has the failed log directory .*\n.*under-replicated", under=LOST, nth=1)
expect_text(STATUS, r"broker 3 has the hung log directory .*\n(.*\n)*.*\) are under-replicated", under=HUNG)
expect_text(STATUS, r"degraded.\n  broker 3 may have lost acknowledged records .*\n\n", under=JOURNAL)
expect_text(STATUS, r"degraded.\n  broker 3 has 1 corrupt segment.*\n\n", under=SEGMENT)
expect_text(r"curl ", r'reason="store"} [1-9]')
expect_text(r"strandline link status", r"Connection refused")
expect_text(r"kafka-transactions.sh find-hanging", r"\npayments +0 ")
expect_text(STATUS, r"quorum +no leader", under=QUORUM, nth=1)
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
page.expect(r"rm node3/corrupt-flush-journal-\*$")
page.expect(r"grep ", under=UNCLEANABLE, varies=r"0x[0-9a-f]+")
page.expect(r"curl ", within=60)
page.expect(r"strandline link status", status=1, within=60, varies=r"(partition 0: .*|-)$")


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


@page.before(STATUS, under=HUNG)
def hang_the_flushes(terminal):
    """A preloaded library blocks the flushes of node 3 alone, so no file system is frozen."""
    library = terminal.root / "flush_shim.so"
    hangs = terminal.root / "hung-directories"
    terminal.shell(f"cc -shared -fPIC -O1 -o {library} {ROOT}/tests/harness/flush_shim.c -ldl")
    terminal.stop_node(3)
    environment = terminal.environment
    terminal.environment = environment | {"LD_PRELOAD": str(library), "FLUSH_HANGS": str(hangs)}
    terminal.start_node(3)
    terminal.environment = environment
    terminal.wait_for_servers()
    terminal.wait_until(STATUS)
    hangs.write_text(f"{terminal.directory}/node3\n")


@page.after(STATUS, under=HUNG)
def let_the_disk_respond(terminal):
    (terminal.root / "hung-directories").unlink()
    terminal.wait_until(STATUS)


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


def newest_journal(terminal):
    """The file with the highest generation, and the ends of that generation's frames. docs/FORMATS.md has the format."""
    files = {path: path.read_bytes() for path in terminal.directory.glob("node3/flush-journal-?")}
    path = max(files, key=lambda path: files[path][8:16], default=None)
    data, ends = files.get(path, b""), [0]
    while data.startswith(b"STRJRNL1" + data[8:16], ends[-1]):
        ends.append(ends[-1] + 32 + int.from_bytes(data[ends[-1] + 24 : ends[-1] + 28], "big"))
    return path, ends[1:]


@page.before(STATUS, under=JOURNAL)
def crash_with_a_corrupt_journal(terminal):
    """Intact frames must follow the corrupt one, which would otherwise pass for a torn write."""
    terminal.wait_until(STATUS)
    terminal.shell("kafka-topics.sh --create --topic invoices --replica-assignment 3:1:2")
    terminal.start(JOURNALED_LOAD)
    server = terminal.servers[node_command(3)]

    def pause_with_three_frames():
        server.send(signal.SIGSTOP)
        os.waitid(os.P_PID, server.child.pid, os.WSTOPPED)
        if len(newest_journal(terminal)[1]) >= 3:
            return True
        server.send(signal.SIGCONT)
        return False

    terminal.wait_until("kafka-get-offsets.sh --topic invoices | grep ':0:[1-9]'")
    wait_for("the journal has three frames", pause_with_three_frames)
    terminal.kill_node(3)
    terminal.kill(JOURNALED_LOAD)
    journal, ends = newest_journal(terminal)
    flip_a_bit(journal, ends[0] - 1)
    terminal.start_node(3)
    terminal.wait_for_servers()


@page.check(r"rm node3/corrupt-flush-journal")
def the_cluster_is_healthy(terminal, _):
    terminal.wait_until(STATUS)
    return True


@page.before(STATUS, under=SEGMENT)
def corrupt_a_batch_without_a_copy(terminal):
    no_copies = "--replica-assignment 3 --config remote.storage.enable=false --config strandline.remote.restore.point.enable=false"
    terminal.shell(f"kafka-topics.sh --create --topic prices --config segment.bytes=1048576 {no_copies}")
    for count in (10, 100000):
        terminal.shell(f"seq {count} | sed 's/.*/key&\\t&/' | kafka-console-producer.sh --topic prices --property parse.key=true")
    terminal.stop_node(3)
    flip_a_bit(terminal.directory / f"node3/prices-0/{0:020}.log", 70)
    terminal.start_node(3)
    terminal.wait_for_servers()
    consumer = "kafka-console-consumer.sh --topic prices --partition 0 --offset 0 --max-messages 1 --timeout-ms 2000"
    terminal.wait_until(f"! {consumer}; {METRICS_OF_NODE_3} | grep -x 'strandline_log_corrupt_segments 1'")


@page.before(r"grep ", under=SEGMENT)
def save_the_log(terminal):
    save_log_of_node_3(terminal, "is not repaired yet")


@page.check(r"grep ", under=SEGMENT)
def the_records_after_the_batch_are_readable(terminal, _):
    return terminal.shell("kafka-console-consumer.sh --topic prices --partition 0 --offset 10 --max-messages 1 --timeout-ms 30000") == "1\n"


@page.before(r"grep ", under=UNCLEANABLE)
def compact_the_corrupt_log(terminal):
    terminal.shell("kafka-configs.sh --alter --topic prices --add-config cleanup.policy=compact")
    save_log_of_node_3(terminal, "cannot be cleaned")


@page.check(r"grep ", under=UNCLEANABLE)
def the_alert_would_fire(terminal, _):
    return "uncleanable_partitions_count 1\n" in terminal.shell(METRICS_OF_NODE_3)


@page.after(r"grep ", under=UNCLEANABLE)
def delete_the_corrupt_log(terminal):
    terminal.shell("kafka-topics.sh --delete --topic prices")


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
    terminal.shell("kafka-configs.sh --alter --entity-type brokers --entity-name 2 --delete-config max.connections")


@page.before(r"grep ", under=DEAD_LETTERS)
def reject_a_record_for_a_topic_that_is_not_enabled(terminal):
    terminal.shell("kafka-topics.sh --create --topic jobs --replica-assignment 3:1:2; kafka-topics.sh --create --topic dlq.workers")
    settings = "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.workers"
    terminal.shell(f"kafka-configs.sh --alter --group workers --add-config {settings}")
    terminal.shell("echo job | kafka-console-producer.sh --topic jobs")
    terminal.shell("kafka-console-share-consumer.sh --topic jobs --group workers --reject --max-messages 1 --timeout-ms 60000")
    save_log_of_node_3(terminal, "dead letters cannot be written")


@page.check(r"kafka-configs.sh", under=DEAD_LETTERS)
def the_dead_letter_follows(terminal, _):
    terminal.wait_until("kafka-get-offsets.sh --topic dlq.workers | grep ':0:[1-9]'")
    terminal.wait_until(f"{METRICS_OF_NODE_3} >metrics; ! grep '^strandline_share_dead_letters_blocked.* [1-9]' metrics")
    return True


@page.before(r"curl ")
def relay_without_a_store(terminal):
    terminal.shell(f"{CHANGE_ALL_BROKERS} --add-config strandline.relay.min.bytes.per.second=0")
    terminal.shell("kafka-topics.sh --create --topic views --replica-assignment 3:1:2 --config strandline.relay.enable=true")
    terminal.shell("echo view | kafka-console-producer.sh --topic views")
    stop_store(terminal)
    terminal.start(RELAYED_LOAD)


def relayed_bytes(terminal):
    found = re.search(r'^strandline_relay_bytes_total.*path="relay"} (\d+)', terminal.shell(METRICS_OF_NODE_3), re.M)
    return int(found[1]) if found else 0


@page.after(r"curl ")
def let_the_relay_resume(terminal):
    before = relayed_bytes(terminal)
    start_store(terminal)
    wait_for("the relay resumes", lambda: relayed_bytes(terminal) > before, 120)
    terminal.kill(RELAYED_LOAD)


@page.before(r"strandline link status")
def stop_the_source_of_a_link(terminal):
    (terminal.directory / "source.properties").write_text(
        f"""process.roles=broker,controller
node.id=1
controller.listener.names=CONTROLLER
log.dirs={terminal.directory}/source
listeners=PLAINTEXT://{SOURCE},CONTROLLER://localhost:9195
controller.quorum.voters=1@localhost:9195
strandline.http.listener=localhost:9647
offsets.topic.replication.factor=1
"""
    )
    terminal.start(SOURCE_SERVER)
    terminal.wait_for_servers()
    terminal.shell(f"kafka-topics.sh --bootstrap-server {SOURCE} --create --topic shipments")
    terminal.shell(f"seq 100 | kafka-console-producer.sh --bootstrap-server {SOURCE} --topic shipments")
    terminal.shell("strandline link create old --topics shipments")
    terminal.wait_until("strandline link status old | grep -E '^shipments +active +1 +100 '")
    terminal.kill(SOURCE_SERVER)


@page.after(r"strandline link status")
def let_the_copy_continue(terminal):
    terminal.start(SOURCE_SERVER)
    terminal.wait_for_servers()
    terminal.shell(f"echo 101 | kafka-console-producer.sh --bootstrap-server {SOURCE} --topic shipments")
    terminal.wait_until("strandline link status old | grep -E '^shipments +active +1 +101 '")


@page.before(r"kafka-transactions.sh find-hanging")
def write_a_batch_that_no_coordinator_knows(terminal):
    """The batch is dated 20 minutes back, because the tool lists no transaction that was written in the last 15."""
    terminal.shell("kafka-acls.sh --add --allow-principal User:ANONYMOUS --producer --topic payments --transactional-id hangs")
    terminal.shell("kafka-topics.sh --create --topic payments --replica-assignment 3:1:2")
    script = ROOT / "tests/compat/transactions/hang.py"
    backdated = f"import runpy, time; then = time.time() - 20 * 60; time.time = lambda: then; runpy.run_path('{script}')"
    terminal.wait_until(f"{sys.executable} -c \"{backdated}\" {PLAIN_LISTENER} payments | grep -x 'error 0'")
    terminal.shell("echo later | kafka-console-producer.sh --topic payments")


@page.check(r"kafka-transactions.sh abort")
def nothing_hangs_and_the_later_record_is_readable(terminal, _):
    consumer = "kafka-console-consumer.sh --topic payments --from-beginning --isolation-level read_committed"
    record = terminal.shell(f"{consumer} --max-messages 1 --timeout-ms 30000")
    hanging = terminal.shell("kafka-transactions.sh find-hanging --topic payments")
    return record == "later\n" and len(hanging.splitlines()) == 1
