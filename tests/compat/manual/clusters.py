"""The set-ups that several pages presuppose."""

from manual.steps import follow


def one_broker(terminal):
    terminal.start("strandline dev")
    terminal.wait_for_servers()


def secured_cluster(terminal):
    """The example cluster, with its saved connection and the empty topic `orders`."""
    follow(terminal, "docs/DEPLOYMENT.md", "A secured cluster with tiered storage")


def cluster_in_use(terminal):
    """The user `app` has written 100 records to `orders`, and its group `billing` has read 50, which `notes["consumed"]` lists."""
    secured_cluster(terminal)
    follow(terminal, "docs/SECURITY.md", "Users and ACLs")
