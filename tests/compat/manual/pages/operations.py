"""Runs docs/OPERATIONS.md. The pages of the runbooks and of upgrades share its variant of the example cluster."""

import re

from manual.clusters import cluster_in_use
from manual.page import Page, load
from manual.steps import follow, steps

STATUS = r"strandline cluster status"
# A disk's time depends on the writes of the last minute.
OUTAGE_TIME = r"unlimited while no tiered topic is written|\d[\w ]* at [\d.]+ \w+/s|(?<=: )unknown$"
QUORUM_ROLE = r"Leader|Follower"
BOTH_ROLES = "Replacing a node that has both roles"


def adjusted_cluster(terminal, adjust):
    """`cluster_in_use`, where `adjust(terminal)` runs when the nodes' files are written and no node has started."""
    deployment = steps(load("docs/DEPLOYMENT.md"))
    for step in deployment:
        if "A secured cluster with tiered storage" in step.command.headings and not step.command.is_span:
            if step.text == "strandline server node1.properties":
                adjust(terminal)
            step.command.output = None
            step.run(terminal)
    follow(terminal, "docs/SECURITY.md", "Users and ACLs")


page = Page("docs/OPERATIONS.md", cluster_in_use, is_task_page=True)
page.expect(STATUS, within=90, varies=OUTAGE_TIME)
page.expect(STATUS, under="Removing a broker", exact=r"^\d+ up")
page.expect(STATUS, under=BOTH_ROLES, exact=r"voters .*")
page.expect(r"rm add.properties$")
page.expect(r"\(umask 077; cat ")
page.expect(r"strandline health", within=60)
page.expect(r"kafka-metadata-quorum.sh describe", within=60, varies=QUORUM_ROLE, exact=r"^5 ")
page.expect(r"strandline cluster balance --dry-run", within=30)
page.elsewhere(r"systemctl restart", "tests/deploy/run", "systemd-analyze verify")
page.mention(r"strandline health$")


@page.before(r"strandline server node3", under="A rolling restart")
@page.before(r"mv node3 ")
def stop_node_3(terminal):
    terminal.stop_node(3)


@page.before(r"kafka-leader-election.sh")
def wait_until_healthy(terminal):
    terminal.wait_until(STATUS)


@page.check(r"strandline cluster balance$")
def broker_4_has_replicas(terminal, _):
    return "Leader: 4" in terminal.shell("kafka-topics.sh --describe")


@page.check(STATUS, under="Removing a broker")
def broker_4_is_gone(_, output):
    return "\n4 " not in output


@page.after(STATUS, under="Removing a broker")
def stop_node_4(terminal):
    terminal.stop_node(4)


@page.check(STATUS, under="Replacing a broker")
def all_records_remain(terminal, _):
    records = terminal.shell("kafka-console-consumer.sh --topic orders --from-beginning --max-messages 100 --timeout-ms 30000")
    return sorted(map(int, records.split())) == list(range(1, 101))


@page.check(r"strandline connection add")
def the_connection_has_every_broker(terminal, _):
    brokers = re.findall(r"^(\d+) +up ", terminal.shell(STATUS), re.M)
    saved = re.findall(r"^\* +example +(\S+) +(\S+)", terminal.shell("strandline connection list"), re.M)
    kafka = ",".join(f"localhost:{9091 + int(broker)}" for broker in brokers)
    http = ",".join(f"https://localhost:{9643 + int(broker)}" for broker in brokers)
    return saved == [(kafka, http)]


@page.check(r".*>add.properties")
def the_password_is_private(terminal, _):
    return (terminal.directory / "add.properties").stat().st_mode & 0o077 == 0


@page.check(r"kafka-metadata-quorum.sh .*add-controller$", nth=1)
def node_5_votes(terminal, _):
    return "voters 1, 2, 3, 5" in terminal.attempt(STATUS).stdout


@page.check(r"kafka-metadata-quorum.sh remove-controller")
def node_5_has_no_vote(terminal, _):
    return "voters 1, 2, 3\n" in terminal.attempt(STATUS).stdout


@page.after(r"kafka-metadata-quorum.sh remove-controller")
def stop_node_5(terminal):
    terminal.stop_node(5)


@page.before(r"kafka-metadata-quorum.sh .*add-controller$", under=BOTH_ROLES)
def wait_until_node_6_observes(terminal):
    terminal.wait_until(r"kafka-metadata-quorum.sh describe --replication | grep -E '^6\s+\S+\s+[0-9]+\s+0\s.*Observer'")


@page.before(r"strandline connection add", under=BOTH_ROLES)
def stop_node_2(terminal):
    terminal.stop_node(2)


@page.check(r"sed ", under="Recording the voters")
def each_node_restarts_with_the_list(terminal, _):
    for node in (6, 3, 1):
        terminal.shell(f"strandline cluster can-stop {node} --wait")
        terminal.stop_node(node)
        terminal.start_node(node)
        terminal.wait_for_servers()
    terminal.wait_until(STATUS)
    return "voters 1, 3, 6\n" in terminal.shell(STATUS)


@page.after(r"strandline debug bundle")
def a_restore_has_the_recorded_voters(terminal):
    terminal.shell("strandline tier restore-points --create")
    terminal.stop_servers()
    terminal.shell("mkdir lost; mv node[136] lost")
    terminal.shell('sed -i "s/^strandline.cluster.id=.*/strandline.cluster.id=$(kafka-storage.sh random-uuid)/" node[136].properties')
    terminal.shell("strandline tier restore node6.properties --force")
    for node in (1, 3, 6):
        terminal.start_node(node)
    terminal.wait_for_servers()
    terminal.wait_until(f"{STATUS} | grep 'voters 1, 3, 6$'")


@page.check(r"strandline debug bundle")
def the_archive_exists(terminal, _):
    return (terminal.directory / "strandline-bundle.tar.gz").exists()
