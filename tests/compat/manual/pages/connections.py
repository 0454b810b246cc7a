"""Runs docs/CONNECTIONS.md."""

from manual.clusters import secured_cluster
from manual.page import Page

page = Page("docs/CONNECTIONS.md", secured_cluster, is_task_page=True)


@page.check(r"kafka-topics.sh --delete")
def the_topic_is_deleted_in_the_named_cluster(terminal, output):
    cluster_id = terminal.shell("kafka-cluster.sh cluster-id").split()[-1]
    return cluster_id in output and "orders" not in terminal.shell("kafka-topics.sh --list")
