"""Runs the Helm chart and the Dockerfile's image under a real kubelet, which applies the probes, hooks, limits and security contexts.

Usage: tests/deploy/run kubelet    # which passes the programs, in new network, mount and PID namespaces
"""

import json
import shlex
import unittest

from chart import CHART
from node import Node
from processes import wait_for
from release_case import BROKERS, CONTROLLERS, HTTP, TIERED, ReleaseCase, printed

SMALL = {"storage": {"className": "local"}, "resources": {"requests": {"cpu": "50m", "memory": "100Mi"}}}
ONE_NODE = {key: TIERED[key] for key in ("security", "store", "config")}
ONE_NODE |= {"spread": {"nodes": "ScheduleAnyway"}, "broker": SMALL, "controller": SMALL}
ANY_UID = {"podSecurityContext": {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000}}


class OnANode(ReleaseCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.node = Node(cls.plane)
        cls.addClassCleanup(cls.node.stop)
        cls.node.start()

    def strandline(self, *words):
        return self.shell(f"kubectl exec {BROKERS[0]} -c strandline -- strandline {shlex.join(words)}").stdout

    def pods(self):
        return {name: pod for name, pod in self.plane.list("pods").items() if name in BROKERS + CONTROLLERS}

    def assert_replaced_in_turn(self, change):
        """Every pod is replaced, and two of each role have a running process at all times."""
        old = {pod["metadata"]["uid"] for pod in self.pods().values()}
        change()

        def is_replaced():
            found = self.pods()
            containers = {name: pod["status"].get("containerStatuses", []) for name, pod in found.items()}
            running = {name for name, statuses in containers.items() if any("running" in status["state"] for status in statuses)}
            for role in (BROKERS, CONTROLLERS):
                self.assertGreaterEqual(len(running & set(role)), 2, running)
            return not old & {pod["metadata"]["uid"] for pod in found.values()}

        wait_for("all pods are replaced", is_replaced, 600)
        self.await_rollout()

    def test_a_secured_cluster_is_installed_rolled_drained_and_restored(self):
        self.node.add_volumes(6)
        self.deploy(ONE_NODE)
        load = self.start_load()
        self.assert_replaced_in_turn(lambda: self.helm(ONE_NODE | ANY_UID))
        self.assertEqual(self.shell(f"kubectl exec {BROKERS[0]} -- id -u").stdout, "1000680000\n")
        self.assert_replaced_in_turn(lambda: self.shell("kubectl delete pod --all --wait=false"))
        restarts = {name: pod["status"]["containerStatuses"][0]["restartCount"] for name, pod in self.pods().items()}
        self.assertEqual(restarts, dict.fromkeys(BROKERS[:3] + CONTROLLERS, 0))
        self.assertIn("is healthy", self.strandline("cluster", "status", *HTTP))
        load.verify()

        self.strandline("tier", "restore-points", "--create", *HTTP)
        (self.directory / "my-values.yaml").write_text(json.dumps(ONE_NODE | ANY_UID | {"restore": {"name": "real"}}))
        self.shell(printed(CHART / "README.md", "Restore"))
        self.await_rollout()
        self.await_topic()
        load.verify()
        self.strandline("tier", "restore", "--finish", *HTTP)


if __name__ == "__main__":
    unittest.main(verbosity=2)
