"""Runs docs/SCHEMAS.md."""

from manual.page import Page

page = Page("docs/SCHEMAS.md", is_task_page=True)
page.mention(r"strandline dev$|helm install")
page.expect(r"curl ")
page.elsewhere(r"strandline registry import", "tests/compat/registry/tools.py", '"registry", "import"')


@page.before(r"strandline registry adopt", nth=1)
def the_topic_has_no_claim(terminal):
    terminal.shell("strandline registry release")
