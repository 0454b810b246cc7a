"""Runs docs/UPGRADING.md on a cluster that has the level of an older release. All its nodes run the new binary from the start."""

from manual.page import Page
from manual.pages.operations import adjusted_cluster


def disable_restore_points(terminal):
    """A restore point may write a record that keeps the level from being lowered."""
    terminal.shell("sed -i '/^strandline.remote.restore.point.interval.ms=/d' node?.properties")


def cluster_at_level_4(terminal):
    adjusted_cluster(terminal, disable_restore_points)
    terminal.shell("kafka-features.sh downgrade --feature strandline.version=4")


page = Page("docs/UPGRADING.md", cluster_at_level_4, is_task_page=True)
page.expect(r"strandline upgrade status", within=30)
page.expect(r"strandline upgrade status", nth=1, exact=r"strandline.version is \d+")
page.expect(r"kafka-features.sh upgrade --feature strandline.version", exact=r"upgraded to \d+")


@page.check(r"strandline upgrade status", nth=2)
def the_level_is_raised(_, output):
    return "strandline.version is 5." in output
