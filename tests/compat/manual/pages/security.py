"""Runs docs/SECURITY.md."""

from manual.clusters import secured_cluster
from manual.page import Page

page = Page("docs/SECURITY.md", secured_cluster, is_task_page=True)
page.expect(r"kafka-acls.sh --add", is_unordered=True)
page.expect(r"kafka-console-consumer.sh", exact=r"total of \d+")
page.expect(r"kafka-topics.sh --command-config app.properties --create", status=1)


@page.check(r"kafka-console-consumer.sh .*--group billing")
def half_of_the_records_are_read(terminal, output):
    terminal.notes["consumed"] = [line for line in output.splitlines() if line.isdigit()]
    return len(set(terminal.notes["consumed"])) == 50


@page.before(r"kafka-storage.sh format")
def describe_an_empty_controller(terminal):
    (terminal.directory / "server.properties").write_text(f"log.dirs={terminal.directory}/formatted\n")
    terminal.change_shell("CLUSTER_ID=$(kafka-storage.sh random-uuid)")
