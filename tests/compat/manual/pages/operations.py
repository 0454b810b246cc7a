"""Runs docs/OPERATIONS.md."""

from manual.clusters import cluster_in_use
from manual.page import Page

page = Page("docs/OPERATIONS.md", cluster_in_use, is_task_page=True)
page.expect(r"strandline cluster status", within=60)
page.elsewhere(r"systemctl restart", "tests/deploy/run", "systemd-analyze verify")


@page.before(r"mv node3 ")
def stop_node_3(terminal):
    terminal.stop_node(3)


@page.before(r"kafka-metadata-quorum.sh .*add-controller$")
def wait_for_the_observer(terminal):
    terminal.wait_until("kafka-metadata-quorum.sh describe --replication | grep -E '^5 .*Observer'")
