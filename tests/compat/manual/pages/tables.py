"""Runs docs/TABLES.md."""

from manual.engines import DARK_MODE, install_engines
from manual.page import Page
from manual.terminal import Terminal

CLICKS = 50_000
BACK = "Convert back"

page = Page("docs/TABLES.md", install_engines, is_task_page=True)
page.expect(r"curl ")
page.expect(r"seq -f")
page.expect(r"strandline tier cost", within=60)
page.expect(r"strandline tier status", within=150)
page.expect(r"duckdb |python3 ", exact=r"\d+", replace=DARK_MODE)
page.expect(r"duckdb ", under="Values with a schema", exact=r"tea", within=150)


@page.check(r"strandline tier status", under="Turn it on")
def every_record_has_a_row(terminal: Terminal, output: str) -> bool:
    return f"table clicks: {CLICKS} rows" in output and "conversion" not in output


@page.check(r"strandline tier status", under=BACK)
def the_plain_segments_have_every_record(terminal: Terminal, output: str) -> bool:
    return f"0..{CLICKS}" in output and "conversion" not in output and "table clicks" not in output
