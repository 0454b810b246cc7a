"""The cases of tests/run namespaces. Without arguments, prints their names; with a name and a directory, runs one."""

import os
import re
import signal
import socket
import sys
import time
from pathlib import Path

from confluent_kafka import Producer
from machine import STRANDLINE, Machine, Node, drop, page, sh, store_properties, wait_for

CASES = {}
NO_CACHE = "strandline.remote.cache.bytes=0\nstrandline.remote.cache.memory.bytes=0\n"
WITHOUT_HOST = "advertised.listeners=CLIENT://:9091,INTERNAL://localhost:9101"


def case(function):
    CASES[function.__name__.replace("_", "-")] = function
    return function


def measured(what, seconds, limit):
    print(f"measured: {what} after {seconds:.1f} s")
    assert seconds < limit, f"the limit is {limit} s"


def replicates(node):
    node.create_topic("t", "--partitions 3")
    assert node.write("t", 100, 3) == node.read("t", 100, 3)


@case
def slow_name_server(machine):
    machine.serve_names(delay=1.5)
    nodes, seconds = machine.cluster("node{}.example")
    measured("three nodes are ready", seconds, 20)
    replicates(nodes[0])
    assert "t" in sh(f"{STRANDLINE} kafka-topics --bootstrap-server tool.example:9091 --list").split()


@case
def first_address_drops_packets(machine):
    machine.set_hosts("127.0.1.1 twice", "127.0.1.2 twice")
    first, _ = (found[4][0] for found in socket.getaddrinfo("twice", 1, type=socket.SOCK_STREAM))
    drop(f"-d {first}")
    nodes, _ = machine.cluster("twice")
    replicates(nodes[0])
    began = time.monotonic()
    assert "t" in sh(f"{STRANDLINE} kafka-topics --bootstrap-server twice:9091 --list").split()
    measured("a tool has its result", time.monotonic() - began, 5)


def node_at(machine, number, ip, properties):
    """A node with the usual ports at an address of its own."""
    text = f"""
process.roles=broker,controller
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{ip}:9092,CONTROLLER://{ip}:9093
strandline.http.listener=127.0.0.1:{9640 + number}
log.dirs={machine.directory}/node{number}/logs
{properties}
"""
    node = Node(number, machine.directory / f"node{number}", text)
    node.address = f"{ip}:9092"
    machine.nodes.append(node)
    return node


@case
def bootstrap_name_leads_to_nodes_that_do_not_lead(machine):
    machine.set_hosts(*(f"127.0.1.{number} controllers" for number in (9, 3, 2, 1)), "127.0.1.2 follower")
    node_at(machine, 9, "127.0.1.9", "node.id=1\nstrandline.cluster.id=other").start()
    joining = "strandline.cluster.id=own\ncontroller.quorum.bootstrap.servers=controllers:9093\n"
    nodes = [node_at(machine, number, f"127.0.1.{number}", f"{joining}node.id={number}") for number in (2, 3)]
    broker = "process.roles=broker\nlisteners=PLAINTEXT://127.0.1.4:9092\ncontroller.quorum.bootstrap.servers=follower:9093"
    nodes.append(node_at(machine, 4, "127.0.1.4", f"{joining}node.id=4\n{broker}"))
    for node in nodes:
        node.launch()
    wait_for("connections among the joining nodes", lambda: "127.0.1.2:9093" in sh("ss -Htn state established"))
    founder = node_at(machine, 1, "127.0.1.1", "node.id=1\nstrandline.cluster.id=own").start()
    measured("all have joined", wait_for("all nodes", lambda: all(node.status() for node in nodes)), 20)
    founder.create_topic("t", "--replication-factor 4")
    assert founder.write("t", 100) == nodes[-1].read("t", 100)


@case
def stale_names_lead_to_a_cluster_of_the_last_release(machine):
    def name(own, old):
        machine.set_hosts(*(f"127.0.{net}.{n} {prefix}{n}" for prefix, net in (("own", own), ("old", old)) for n in (1, 2, 3)))

    def member(prefix, net, n):
        voters = ",".join(f"{n}@{prefix}{n}:9093" for n in (1, 2, 3))
        more = f"node.id={n}\nstrandline.cluster.id={prefix}\ncontroller.quorum.voters={voters}"
        return node_at(machine, 10 * net + n, f"127.0.{net}.{n}", more)

    def until_whole():
        wait_for("both clusters", lambda: all(node.status() == '{"status":"ready"}' for node in own + old), 30)

    name(own=1, old=2)
    own, old = ([member(prefix, net, n) for n in (1, 2, 3)] for prefix, net in (("own", 1), ("old", 2)))
    for node in own + old:
        node.binary = os.environ["RELEASE"]
        node.launch()
    until_whole()
    # An upgraded cluster stays at the level that release 0.1.1 supports.
    for node in own[1:]:
        node.stop()
        node.binary = STRANDLINE
        node.start()
    # Its first start with the new release, at which it asks a leader to record that release.
    own[0].binary = STRANDLINE
    until_whole()
    for stray, absent, net in ((own[0], old[0], 2), (old[0], own[0], 1)):
        stray.stop(), absent.stop()
        name(own=net, old=net)
        stray.launch()
        reporter = stray if stray in own else own[1]
        wait_for("a report", lambda reporter=reporter: "not a member of this node's quorum" in reporter.log(), 20)
        if absent in own:
            absent.start()
        name(own=1, old=2)
        wait_for("the return", stray.status, 30)
        if absent in old:
            absent.start()
        until_whole()
    replicates(own[0])


def advertised_host(node):
    return Producer({"bootstrap.servers": node.address}).list_topics(timeout=10).brokers[1].host


@case
def canonical_name_is_advertised(machine):
    machine.set_hosts("127.0.1.1 kafka-0.kafka.test.svc kafka-0")
    node = machine.node(properties=WITHOUT_HOST).start()
    assert advertised_host(node) == "kafka-0.kafka.test.svc"
    assert "does not resolve" not in node.log() + node.check()


@case
def unresolvable_name_is_reported(machine):
    node = machine.node(properties=WITHOUT_HOST).start()
    assert advertised_host(node) == "127.0.0.1"
    for text in (node.log(), node.check()):
        assert "the host name kafka-0 does not resolve" in text


@case
def wildcard_listeners_accept_ipv6(machine):
    listeners = "CLIENT://0.0.0.0:9091,INTERNAL://0.0.0.0:9101,SIX://[::]:9101,CONTROLLER://0.0.0.0:9201"
    protocols = ",".join(f"{name}:PLAINTEXT" for name in ("CLIENT", "INTERNAL", "SIX", "CONTROLLER"))
    more = f"listeners={listeners}\nlistener.security.protocol.map={protocols}\nstrandline.http.listener=0.0.0.0:9641"
    for default in "01":
        Path("/proc/sys/net/ipv6/bindv6only").write_text(default)
        node = machine.node(properties=more).start()
        for host in ("127.0.0.1", "::1"):
            for port in (9091, 9101, 9201, 9641):
                socket.create_connection((host, port)).close()
        node.stop()


@case
def a_name_with_both_families_is_bound_on_ipv4(machine):
    machine.set_hosts("::1 localhost")
    listeners = "listeners=CLIENT://localhost:9091,INTERNAL://localhost:9101,CONTROLLER://localhost:9201"
    replicates(machine.node(properties=f"{listeners}\nstrandline.http.listener=localhost:9641").start())


@case
def store_address_moves(machine):
    machine.start_store()
    machine.set_hosts("127.0.1.1 store")
    node = machine.node(properties=store_properties("http://store:9000") + NO_CACHE).start()
    wide, narrow = node.offload("wide", 12), node.offload("narrow")
    assert node.read("wide", len(wide), 12) == wide
    assert len(sh("ss -Htn state established dst 127.0.1.1").splitlines()) >= 4, "the pool has several connections"
    drop("-d 127.0.1.1")
    machine.set_hosts("127.0.1.2 store")
    began = time.monotonic()
    assert node.read("narrow", 1) == narrow[:1]
    measured("remote reads return", time.monotonic() - began, 10)
    assert node.read("narrow", len(narrow)) == narrow
    assert node.offload("after") == node.read("after", len(narrow))


@case
def nat_forgets_idle_connections(machine):
    nodes, _ = machine.cluster("localhost")
    nodes[0].create_topic("t", "--partitions 3")
    producer = Producer({"bootstrap.servers": nodes[0].address, "transactional.id": "a"})
    producer.init_transactions(60)
    consumer = nodes[0].reader("t", 3)

    def commit(value):
        producer.begin_transaction()
        for partition in range(3):
            producer.produce("t", value, partition=partition)
        producer.commit_transaction(60)
        assert [message.value() for message in consumer.consume(3, 60)] == [value] * 3

    for number in range(5):
        commit(b"%d" % number)
    time.sleep(3)
    sockets = sh("ss -HtniO state established '( dport >= :9101 and dport <= :9103 )'").splitlines()
    idle = [line.split()[2].rsplit(":")[-1] for line in sockets if int(re.search(r"lastsnd:(\d+)|$", line)[1] or 0) > 2000]
    assert len(idle) >= 2, sockets
    for port in idle:
        drop(f"-p tcp --sport {port}")
    began = time.monotonic()
    commit(b"after")
    measured("a transaction is readable", time.monotonic() - began, 3)


@case
def signals_reach_pid_1(machine):
    waits = [
        ({"voters": (1, 2, 3)}, "waiting for the controllers"),
        ({"properties": store_properties("http://127.0.0.1:1") + "strandline.remote.store.startup.timeout.ms=600000"}, "waiting for the"),
        ({}, "started"),
    ]
    for number, (options, line) in enumerate(waits, 1):
        for stop in (signal.SIGTERM, signal.SIGHUP):
            node = machine.node(number, **{"voters": (number,), **options})
            node.launch(wrapper=["unshare", "--pid", "--fork"])
            wait_for(line, lambda node=node, line=line: line in node.log())
            pid = int(Path(f"/proc/{node.process.pid}/task/{node.process.pid}/children").read_text())
            assert re.search(r"NSpid:.*\t1\n", Path(f"/proc/{pid}/status").read_text())
            os.kill(pid, stop)
            assert node.process.wait(10) == 0 and "stopped cleanly" in node.log()


@case
def read_only_root(machine):
    machine.start_store()
    more = "strandline.log.dir.reserved.bytes=0\nstrandline.remote.cache.memory.bytes=0"
    node = machine.node(properties=store_properties("http://127.0.0.1:9000") + more)
    volume = node.directory / "logs"
    sh(f"mkdir {volume} && mount -t tmpfs -o size=1g tmpfs {volume}")
    node.setup = f"mount --rbind {node.directory} {node.directory}; mount -o remount,bind,ro {node.directory}; mount -o remount,bind,ro /"
    assert f"disk cache: {volume}/remote-cache" in node.check()
    values = node.start().offload("t")
    # The disk cache takes a chunk that is fetched twice.
    assert node.read("t", len(values)) == node.read("t", len(values)) == values
    wait_for("a cached chunk", lambda: any(path.is_file() for path in (volume / "remote-cache").rglob("*")))
    node.stop()
    assert node.start().read("t", len(values)) == values


@case
def defaults_follow_the_cgroup(machine):
    assert len(os.sched_getaffinity(0)) > 1, "the quota must be lower than the machine's CPUs"
    node = machine.node(properties="strandline.group.memory.bytes=100000000")
    unlimited = node.start().threads()
    node.stop()
    files = {"groups": "0::/\n", "cgroup.controllers": "cpu memory\n", "cpu.max": "50000 100000\n", "memory.max": f"{720 << 20}\n"}
    for name, text in files.items():
        (node.directory / name).write_text(text)
    node.setup = f"mount --bind {node.directory} /sys/fs/cgroup; mount --bind {node.directory}/groups /proc/$$/cgroup"
    checked = node.check()
    assert "resources: CPUs: 1, memory limit: 720 MiB" in checked
    assert f"strandline.remote.cache.memory.bytes={64 << 20} (default for the memory limit)" in checked
    assert "strandline.group.memory.bytes=100000000 (file)" in checked
    limited = node.start().threads()
    # Tokio's blocking threads have the name of the network threads, but start after the watchdog.
    network = [sum(name.startswith("tokio-") for name in names[: names.index("watchdog")]) for names in (limited, unlimited)]
    append = [names.count("shard") for names in (limited, unlimited)]
    assert 0 < network[0] < network[1] and 0 < append[0] < append[1], (limited, unlimited)
    describe = f"{STRANDLINE} kafka-configs --bootstrap-server {node.address} --describe --all --entity-type brokers --entity-name 1"
    assert f"queued.max.request.bytes={40 << 20} " in sh(describe)


@case
def encoded_prefix_of_the_last_release_opens(machine):
    data = machine.start_store()
    node = machine.node(properties=store_properties("http://127.0.0.1:9000", "s3://bucket/team~1") + NO_CACHE)
    node.binary = os.environ["RELEASE"]
    before = node.start().offload("before")
    node.stop()
    node.binary = STRANDLINE
    assert "the prefix belongs to cluster" in node.check()
    after = node.start().offload("after")
    assert (node.read("before", len(before)), node.read("after", len(after))) == (before, after)
    machine.node(2, store_properties("http://127.0.0.1:9000", "s3://bucket/team~2"), voters=(2,)).start().offload("t")
    assert sorted(path.name for path in (data / "bucket").iterdir()) == ["team%7E1", "team~2"]


@case
def data_of_the_last_release_at_the_variables_endpoint_is_reported(machine):
    machine.start_store(9000), machine.start_store(9001)
    node = machine.node(properties=store_properties("http://127.0.0.1:9000"))
    node.binary, node.variables["AWS_ENDPOINT_URL_S3"] = os.environ["RELEASE"], "http://127.0.0.1:9001"
    values = node.start().offload("t")
    node.stop()
    node.binary = STRANDLINE
    node.launch()
    assert node.process.wait(60) == 1
    assert re.search(r"127.0.0.1:9000.*127.0.0.1:9001 \(AWS_ENDPOINT_URL_S3\)", node.log())
    node.config.write_text(node.config.read_text().replace(":9000", ":9001"))
    assert node.start().read("t", len(values)) == values


def write_large(node, topic, partition, values):
    """The records are too large for a write buffer."""
    producer, errors = Producer({"bootstrap.servers": node.address, "enable.idempotence": True, "log_level": 0}), []
    for value in values:
        producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0 and not any(errors), errors


@case
def frozen_file_system(machine):
    """Writes hang too, and so do the log lines of the broker."""
    disk = machine.directory / "disk"
    sh(f"mkdir {disk} && truncate -s 2G {disk}.img && mkfs.ext4 -q {disk}.img && mount -o loop {disk}.img {disk}")
    shared = "min.insync.replicas=2\nauto.leader.rebalance.enable=false\n"
    own = [f"log.dirs={machine.directory}/node1/logs,{disk}/logs\nstrandline.log.dir.reserved.bytes=0", "", ""]
    nodes = [machine.node(number, shared + own[number - 1], voters=(1, 2, 3)) for number in (1, 2, 3)]
    (disk / "log").touch()
    (nodes[0].directory / "log").symlink_to(disk / "log")
    for node in nodes:
        node.launch()
    wait_for("a cluster", lambda: all(node.status() == '{"status":"ready"}' for node in nodes))
    nodes[0].create_topic("t", "--replica-assignment 1:2:3,1:2:3")
    wait_for("the replica on the disk", lambda: list(disk.glob("logs/t-*")))
    values = [f"{number} ".encode().ljust(40_000, b"x") for number in range(10)]
    for partition in (0, 1):
        write_large(nodes[1], "t", partition, values[:5])
    sh(f"fsfreeze --freeze {disk}")
    try:
        for partition in (0, 1):
            write_large(nodes[1], "t", partition, values[5:])
        assert f'strandline_log_dir_hung{{dir="{disk}/logs"}} 1' in page("http://127.0.0.1:9641/metrics")
        leaders = re.findall(r"Leader: (\d)", sh(f"{STRANDLINE} kafka-topics --bootstrap-server {nodes[1].address} --describe --topic t"))
        assert [leader == "1" for leader in leaders] == [not (disk / f"logs/t-{partition}").exists() for partition in (0, 1)]
    finally:
        sh(f"fsfreeze --unfreeze {disk}")
    assert nodes[1].read("t", len(values), 2) == values
    wait_for("the warning", lambda: "the log directory hangs" in nodes[0].log())


def main(directory, name):
    assert os.getpid() == 1, "tests/run namespaces provides the namespaces"
    machine = Machine(Path(directory))
    try:
        CASES[name](machine)
    except Exception:
        for node in machine.nodes[-6:]:
            if node.process:
                print(*node.log().splitlines()[-8:], sep="\n", flush=True)
        raise


if __name__ == "__main__":
    if sys.argv[1:]:
        main(*sys.argv[1:])
    else:
        print(*CASES, sep="\n")
