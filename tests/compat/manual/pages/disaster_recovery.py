"""Runs docs/DISASTER-RECOVERY.md."""

from manual.clusters import cluster_in_use
from manual.page import Page

page = Page("docs/DISASTER-RECOVERY.md", cluster_in_use, is_task_page=True)
page.expect(r"strandline cluster status", within=60)


@page.before(r"mkdir lost ")
def stop_the_cluster(terminal):
    for number in (1, 2, 3):
        terminal.stop_node(number)


@page.check(r"strandline tier restore --finish$")
def the_group_reads_the_other_half(terminal, output):
    """The user, its ACLs, the records and the committed offsets are back."""
    consume = "kafka-console-consumer.sh --command-config app.properties --topic orders --group billing"
    rest = terminal.shell(f"{consume} --from-beginning --max-messages 50").split()
    return sorted(map(int, terminal.notes["consumed"] + rest)) == list(range(1, 101))
