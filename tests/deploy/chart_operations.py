"""Installs, changes and restores releases of the Helm chart on a real control plane, with real nodes.

Usage: tests/deploy/run helm    # which passes the programs, in new network and mount namespaces

OLD_CHART and OLD_STRANDLINE are those of release 0.1.2.
"""

import base64
import json
import os
import pathlib
import re
import ssl
import unittest

import pods
import yaml
from chart import CHART, FULL, NODE_PORTS, OPEN, PLACED, STRANDLINE, render
from control_plane import CORE, NAMESPACE
from kubelet import Kubelet
from processes import KEY, wait_for
from release_case import ADMIN, BROKERS, CONTROLLERS, DOMAIN, HTTP, TIERED, ReleaseCase, printed, version

OLD_CHART = pathlib.Path(os.environ["OLD_CHART"])
THREE = {"security": {"enabled": False}}


class Releases(ReleaseCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        images = {version(CHART): STRANDLINE, version(OLD_CHART): os.environ["OLD_STRANDLINE"]}
        cls.kubelet = Kubelet(cls.plane, images, cls.directory / "tls.crt", cls.directory / "tls.key")
        cls.addClassCleanup(cls.kubelet.stop)

    def setUp(self):
        self.plane.set_nodes(4)
        self.addCleanup(self.remove_release)

    def remove_release(self):
        self.kubelet.crash(*self.kubelet.workers)
        self.shell("helm uninstall strandline --ignore-not-found --cascade background; kubectl delete job --all")
        wait_for("no pod is left", lambda: not self.plane.list("pods"), 120)
        self.shell("kubectl delete pvc --all")
        self.kubelet.held.clear()
        self.kubelet.stops.clear()
        self.assertEqual(self.kubelet.errors, [])

    def node_errors(self):
        return self.kubelet.errors

    def assert_refused(self, words, change):
        """No pod and no StatefulSet changes."""

        def state():
            sets = self.plane.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets")["items"]
            return [item["spec"] for item in sets], len(self.kubelet.stops)

        before = state()
        done = self.shell(change, False) if isinstance(change, str) else self.helm(change, is_checked=False)
        self.assertNotEqual(done.returncode, 0, done.stdout)
        self.assertIn(words, done.stdout)
        self.assertEqual(state(), before)

    def assert_stopped_in_turn(self, *names):
        stops, self.kubelet.stops = self.kubelet.stops, []
        self.assertEqual(sorted(stops), sorted((name, []) for name in names))

    def strandline(self, *words, text=""):
        return self.kubelet.workers[BROKERS[0]].execute("strandline", *words, text=text)

    def crash(self, *names):
        def is_ready(name):
            return self.plane.list("pods")[name]["status"]["conditions"][0]["status"] == "True"

        self.kubelet.crash(*names)
        wait_for("Kubernetes sees the crash", lambda: not any(map(is_ready, names)))

    def revive(self):
        self.kubelet.held.clear()
        self.await_rollout()

    def test_the_smallest_cluster_restarts_and_grows(self):
        self.deploy(OPEN)
        at = ("--bootstrap-server", f"{BROKERS[0]}.{DOMAIN}:9092", "--topic", "t")
        self.strandline("kafka-topics", *at, "--create")
        self.strandline("kafka-console-producer", *at, text="a\nb\n")
        self.deploy(OPEN | {"config": {"num.partitions": 2}})
        self.assert_stopped_in_turn(BROKERS[0], CONTROLLERS[0])
        self.assert_refused("has another id", OPEN | {"clusterId": "MkU3OEVBNTcwNTJENDM2Qg"})
        self.deploy(THREE)
        status = json.loads(self.strandline("cluster", "status", "--json"))
        self.assertEqual([voter["id"] for voter in status["quorum"]["voters"]], [1000, 1001, 1002])
        lines = self.strandline("kafka-console-consumer", *at, "--from-beginning", "--max-messages", "2")
        self.assertEqual(sorted(lines.split()), ["a", "b"])

    def test_a_node_port_is_advertised_with_the_address_of_the_node(self):
        self.deploy(NODE_PORTS)
        listed = self.strandline("kafka-cluster", "list-endpoints", "--bootstrap-server", f"{BROKERS[0]}.{DOMAIN}:9095", *ADMIN)
        self.assertRegex(listed, rf"{pods.NODE_ADDRESS} +31090")

    def test_no_two_controllers_share_a_node(self):
        def nodes():
            return [pod["spec"].get("nodeName") for name, pod in self.plane.list("pods").items() if name in CONTROLLERS]

        def is_unschedulable():
            return "didn't match pod topology spread constraints" in json.dumps([self.plane.list("pods").get(name) for name in CONTROLLERS])

        self.plane.set_nodes(2)
        self.helm(THREE)
        wait_for("a controller stays pending", lambda: is_unschedulable() and set(nodes()) == {"node-0", "node-1", None})
        self.assertEqual(len(nodes()), 3)
        self.remove_release()
        self.deploy(THREE, chart=OLD_CHART)
        self.assert_refused("spread.nodes=ScheduleAnyway", THREE)

    def test_a_pod_waits_for_one_that_fails_during_a_rollout_and_old_pods_keep_their_settings(self):
        self.deploy(THREE)
        load = self.start_load(is_secured=False)
        self.crash(BROKERS[0], CONTROLLERS[0])
        self.shell("kubectl rollout restart statefulset")
        for name, obstacle in ((BROKERS[2], "until broker(s) 0 are in sync"), (CONTROLLERS[2], "down or behind: 1000")):
            wait_for(f"{name} waits", lambda name=name, obstacle=obstacle: obstacle in self.kubelet.workers[name].log.read_text())
        written = len(load.acknowledged)
        wait_for("the cluster takes records", lambda: len(load.acknowledged) > written + 200)
        self.assert_stopped_in_turn()
        self.revive()
        self.assertEqual(sorted(name for name, _ in self.kubelet.stops), BROKERS[:3] + CONTROLLERS)
        self.kubelet.stops.clear()

        typo = THREE | {"config": {"num.partitions": "six"}}
        self.assert_refused("num.partitions", typo)
        self.helm(typo, "--no-hooks")
        wait_for("the rollout halts", lambda: len(self.kubelet.stops) == 2)
        self.assert_stopped_in_turn(BROKERS[2], CONTROLLERS[2])
        self.crash(BROKERS[0], CONTROLLERS[0])
        self.kubelet.held.clear()
        wait_for("the old pods start again", lambda: self.kubelet.is_ready(BROKERS[0]) and self.kubelet.is_ready(CONTROLLERS[0]))
        self.shell("helm rollback strandline 1")
        self.await_rollout()
        load.verify()

        self.deploy(THREE | {"broker": {"replicas": 4}})
        self.crash(*BROKERS[:3])
        self.assert_refused("the nodes to be removed may still have replicas", "helm rollback strandline")

    def test_pods_that_are_deleted_together_stop_in_turn_with_any_uid_and_placement(self):
        self.plane.set_nodes(3)
        self.deploy(PLACED)
        # The check runs although every node has a broker.
        self.deploy(PLACED | {"serviceAccount": {"annotations": {"changed": "yes"}}})
        self.assertEqual(self.kubelet.workers[BROKERS[0]].execute("cat", "/etc/further/access-key-id"), KEY[0])
        self.assertEqual(self.kubelet.workers[BROKERS[0]].execute("id", "-u"), "1000680000\n")
        self.assertEqual(self.plane.list("pods")[BROKERS[0]]["spec"]["priority"], 2000000000)
        load = self.start_load()
        self.shell("kubectl delete pod --all")
        self.await_rollout()
        self.assertEqual(sorted(name for name, _ in self.kubelet.stops), BROKERS[:3] + CONTROLLERS)
        self.assertEqual([others for _, others in self.kubelet.stops], [[]] * 6)
        load.verify()

    def sync_as_argo_cd(self, values):
        """Renders without the live objects, and applies in waves. Every sync runs the hook."""
        waves = {}
        for manifest in render(values):
            wave = manifest["metadata"].get("annotations", {}).get("argocd.argoproj.io/sync-wave", "0")
            waves.setdefault(int(wave), []).append(manifest)
        self.shell("kubectl delete job --all")
        for _, manifests in sorted(waves.items()):
            (self.directory / "wave.yaml").write_text(yaml.safe_dump_all(manifests))
            self.shell("kubectl apply --filename wave.yaml")
            if any(manifest["kind"] == "Job" for manifest in manifests):
                self.shell("kubectl wait --for condition=complete --timeout 100s job --all")
        self.revive()

    def test_argo_cd_installs_and_restores_a_cluster(self):
        self.addCleanup(self.shell, "kubectl delete all,pdb,configmap,serviceaccount -l app.kubernetes.io/name=strandline --wait=false")
        values = TIERED | {"store": TIERED["store"] | {"url": "s3://bucket/argo"}}
        self.sync_as_argo_cd(values)
        load = self.start_load()
        wait_for("the cluster takes records", lambda: len(load.acknowledged) > 200)
        load.verify()
        self.strandline("tier", "restore-points", "--create", *HTTP)
        self.crash(*CONTROLLERS[1:])
        self.shell(re.search("`(kubectl delete service/.*?)`", (CHART / "README.md").read_text())[1])
        self.shell("kubectl delete pvc --all")
        self.kubelet.held.clear()
        values |= {"restore": {"name": "argo"}}
        self.sync_as_argo_cd(values)
        self.await_topic()
        load.verify()
        self.strandline("tier", "restore", "--finish", *HTTP)
        self.sync_as_argo_cd(values)

    def test_a_release_of_the_old_chart_is_upgraded_scaled_and_restored(self):
        self.deploy(TIERED, chart=OLD_CHART)
        load = self.start_load()
        self.crash(BROKERS[0], CONTROLLERS[0])
        self.assert_refused("is not ready, and this upgrade would stop", TIERED)
        self.revive()
        self.deploy({}, "--reuse-values")
        self.assert_stopped_in_turn(*BROKERS[:3], *CONTROLLERS)
        self.check_metrics()
        self.scale()
        values = self.enlarge_volumes()
        self.assert_refused("may be a voter", values | {"controller": {"replicas": 1}})
        self.assert_refused("controller 1001 is a voter", values | {"controller": {"replicas": 1}, "rollout": {"force": True}})
        self.assert_refused("store.url: the pods run with", values | {"store": values["store"] | {"url": "s3://bucket/typo"}})
        self.assert_refused("security.enabled: the pods run with", values | THREE | {"external": {"enabled": False}})
        self.assert_refused("uninstall the release", values | {"restore": {"name": "first"}})
        load.verify()
        outside = (self.directory / "tls.crt").read_text()
        load.verify(load.settings | {"bootstrap.servers": f"{BROKERS[0]}.kafka.test:9095", "ssl.ca.pem": outside})
        self.restore(values, load)

    def scale(self):
        def brokers():
            return json.loads(self.strandline("cluster", "status", "--json", *HTTP))["brokers"]

        self.assertEqual(sorted(broker["rack"] for broker in brokers()), ["zone-0", "zone-1", "zone-2"])
        # The fourth broker must share a node with another.
        used = {pod["spec"]["nodeName"] for name, pod in self.plane.list("pods").items() if name in BROKERS}
        (empty,) = {f"node-{number}" for number in range(4)} - used
        self.shell(f"kubectl taint node {empty} reserved=true:NoSchedule")
        self.deploy(TIERED | {"broker": {"replicas": 4}})
        self.shell(f"kubectl taint node {empty} reserved-")
        self.strandline("cluster", "balance", *HTTP)
        self.assertEqual(brokers()[3]["replicas"], 6)
        self.assert_refused("cluster decommission 3", "helm rollback strandline")
        # Helm leaves a refused rollback pending.
        (deployed,) = (entry for entry in json.loads(self.shell("helm history strandline -o json").stdout) if entry["status"] == "deployed")
        self.shell(f"helm rollback strandline {deployed['revision']}")
        self.assert_refused("cluster decommission 3", TIERED)
        self.strandline("cluster", "decommission", "3", *HTTP)
        self.deploy(TIERED)
        self.assert_stopped_in_turn(BROKERS[3])
        self.assertEqual([broker["id"] for broker in brokers()], [0, 1, 2])
        self.assertEqual(len([name for name in self.plane.list("configmaps") if "broker" in name]), 1)

    def enlarge_volumes(self):
        values = TIERED | {"broker": {"storage": {"size": "200Gi"}}}
        self.assert_refused("Larger volumes", values)
        self.shell(printed(CHART / "README.md", "Larger volumes"))
        self.await_rollout()
        self.assert_stopped_in_turn()
        claims = self.plane.list("persistentvolumeclaims")
        self.assertEqual({claims[f"data-{name}"]["status"]["capacity"]["storage"] for name in BROKERS[:3]}, {"200Gi"})
        return values

    def restore(self, values, load):
        """The first restore finds the pods of a cluster without a quorum and their volumes, and the second empty ones."""
        for name in ("first", "second"):
            self.strandline("tier", "restore-points", "--create", *HTTP)
            if name == "second":
                self.remove_release()
            else:
                self.crash(*CONTROLLERS[1:])
            values |= {"restore": {"name": name}}
            (self.directory / "my-values.yaml").write_text(json.dumps(values))
            self.shell(printed(CHART / "README.md", "Restore"))
            self.revive()
            self.await_topic()
            load.verify()
            self.strandline("tier", "restore", "--finish", *HTTP)
        self.assert_refused("Keep that value", TIERED | {"broker": values["broker"]})
        # The value stays set, and a first controller with a new disk must join instead of restoring.
        self.shell(f"kubectl delete pvc data-{CONTROLLERS[0]} --wait=false; kubectl delete pod {CONTROLLERS[0]}")
        self.await_rollout()
        load.verify()

    def check_metrics(self):
        """Scrapes every pod as the ServiceMonitor says."""
        (endpoint,) = next(manifest for manifest in render(FULL) if manifest["kind"] == "ServiceMonitor")["spec"]["endpoints"]

        def value(reference):
            return base64.b64decode(self.plane.call("GET", f"{CORE}/secrets/{reference['name']}")["data"][reference["key"]]).decode()

        context = ssl.create_default_context(cadata=value(endpoint["tlsConfig"]["ca"]["secret"]))
        login = base64.b64encode(":".join(value(endpoint["basicAuth"][part]) for part in ("username", "password")).encode()).decode()
        for name in BROKERS[:3] + CONTROLLERS:
            url = f"{endpoint['scheme']}://{endpoint['relabelings'][0]['replacement'].replace('${1}', name)}{endpoint['path']}"
            self.assertIn("activecontrollercount", pods.get(url, context, {"Authorization": f"Basic {login}"}))
            self.assertRaises(OSError, pods.get, url, context)


if __name__ == "__main__":
    unittest.main(verbosity=2)
