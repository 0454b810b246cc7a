"""Runs docs/CONSOLE.md."""

from manual.clusters import one_broker
from manual.page import Page

page = Page("docs/CONSOLE.md", one_broker)
# Without a kubelet, only the pod's name and port can be checked.
page.elsewhere(r"kubectl port-forward", "tests/deploy/chart.py", "kubectl port-forward")
