"""Runs config/helm/strandline/README.md, all of whose commands need Kubernetes."""

from manual.page import Page

page = Page("config/helm/strandline/README.md")
for heading in ("Larger volumes", "Restore"):
    page.elsewhere(r"helm |kubectl ", "tests/deploy/chart_operations.py", f'printed(CHART / "README.md", "{heading}")', under=heading)
page.elsewhere(r"helm template$", "tests/deploy/chart.py", 'helm("template"')
