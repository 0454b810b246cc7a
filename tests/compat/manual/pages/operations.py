"""Runs docs/OPERATIONS.md. The pages of the runbooks and of upgrades share its variant of the example cluster."""

from manual.clusters import cluster_in_use
from manual.page import Page, load
from manual.steps import follow, steps

STATUS = r"strandline cluster status"
# A disk's time depends on the writes of the last minute.
OUTAGE_TIME = r"unlimited while no tiered topic is written|\d[\w ]* at [\d.]+ \w+/s|(?<=: )unknown$"
QUORUM_ROLE = r"Leader|Follower"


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


@page.check(r"kafka-metadata-quorum.sh .*add-controller$")
def node_5_votes(terminal, _):
    return "voters 1, 2, 3, 5" in terminal.attempt(STATUS).stdout


@page.check(r"kafka-metadata-quorum.sh remove-controller")
def node_5_has_no_vote(terminal, _):
    return "voters 1, 2, 3\n" in terminal.attempt(STATUS).stdout


@page.after(r"kafka-metadata-quorum.sh remove-controller")
def stop_node_5(terminal):
    terminal.stop_node(5)


@page.check(r"strandline debug bundle")
def the_archive_exists(terminal, _):
    return (terminal.directory / "strandline-bundle.tar.gz").exists()
