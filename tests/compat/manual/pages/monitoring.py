"""Runs docs/MONITORING.md, and checks the names that the page gives."""

import re

from manual import ROOT
from manual.clusters import secured_cluster
from manual.page import Page

page = Page("docs/MONITORING.md", secured_cluster, is_task_page=True)
page.expect(r"curl ")


@page.check(r"curl ")
def every_metric_is_in_the_reference(*_):
    names = set(re.findall(r"`((?:kafka|strandline|process)_\w+)`", (ROOT / page.path).read_text()))
    reference = (ROOT / "docs/METRICS.md").read_text()
    return names and all(f"| `{name}` |" in reference for name in names)


@page.check(r"curl ")
def every_dashboard_is_listed(*_):
    listed = re.findall(r"`([\w-]+\.json)`", (ROOT / page.path).read_text())
    return sorted(listed) == sorted(path.name for path in (ROOT / "config/grafana/dashboards").iterdir())
