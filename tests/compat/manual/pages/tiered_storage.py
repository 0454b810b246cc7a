"""Runs docs/TIERED-STORAGE.md."""

from manual.clusters import cluster_in_use
from manual.page import Page
from manual.terminal import wait_for

page = Page("docs/TIERED-STORAGE.md", cluster_in_use, is_task_page=True)


@page.before(r"strandline tier measure")
def wait_for_an_upload(terminal):
    wait_for("a remote segment", lambda: any(terminal.directory.glob("bucket/**/*.side")))
