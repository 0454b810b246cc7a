"""Runs docs/RUNBOOKS.md."""

from manual.clusters import cluster_in_use
from manual.page import Page

page = Page("docs/RUNBOOKS.md", cluster_in_use, is_task_page=True)
page.expect(r"strandline cluster status", within=60)
