"""Tests the Helm chart: its schema and manifests, and real nodes that start from the rendered configuration.

Usage: tests/deploy/run helm    # which passes HELM, MINIO and STRANDLINE, in new network and mount namespaces
"""

import base64
import json
import os
import pathlib
import shutil
import ssl
import subprocess
import tempfile
import textwrap
import unittest

import kubernetes_validate
import pods
import yaml
from processes import launch_minio, wait_for

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "config/helm/strandline"
RESTORE_POD = ROOT / "config/helm/restore-pod.yaml"
STRANDLINE = os.environ["STRANDLINE"]
OPEN = {"security": {"enabled": False}, "broker": {"replicas": 1}, "controller": {"replicas": 1}}
SECURED = {"security": {"existingSecret": "security"}}
FULL = SECURED | {
    "store": {"url": "s3://bucket/prefix", "endpoint": f"http://{pods.NODE_ADDRESS}:9000", "region": "us-east-1", "existingSecret": "keys"},
    "external": {"enabled": True, "domain": "kafka.test", "tlsSecret": "tls"},
    "image": {"repository": "registry:5000/strandline"},
    "serviceMonitor": {"enabled": True},
    "serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::123456789012:role/strandline"}},
    "config": {"strandline.remote.store.create.bucket": True, "log.retention.ms": 604800000},
}
NODE_PORTS = SECURED | {"external": {"enabled": True, "type": "NodePort"}, "broker": {"replicas": 1}, "controller": {"replicas": 1}}
ADMIN = ("--command-config", "/etc/strandline/admin.properties")


def helm(*arguments, values):
    command = [os.environ["HELM"], *arguments, CHART, "--namespace", "data", "--kube-version", "1.35.0", "--values", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)


def render(values):
    done = helm("template", "strandline", values=values)
    assert done.returncode == 0, done.stderr
    return [manifest for manifest in yaml.safe_load_all(done.stdout) if manifest]


def eventually(what, condition):
    wait_for(what, condition, 90)


class Manifests(unittest.TestCase):
    def test_manifests_fit_the_schemas_of_kubernetes(self):
        for values in (OPEN, SECURED, FULL, NODE_PORTS):
            linted = helm("lint", "--strict", values=values)
            self.assertEqual(linted.returncode, 0, linted.stdout)
            for manifest in render(values):
                # Kubernetes has no schema of this custom resource.
                if manifest["kind"] != "ServiceMonitor":
                    kubernetes_validate.validate(manifest, "1.35", strict=True)

    def test_the_restore_pod_fits_the_schema_and_the_names_of_the_chart(self):
        pod = yaml.safe_load(RESTORE_POD.read_text())
        kubernetes_validate.validate(pod, "1.35", strict=True)
        manifests = {(m["kind"], m["metadata"]["name"]): m for m in render(FULL)}
        self.assertIn(("ServiceAccount", pod["spec"]["serviceAccountName"]), manifests)
        (claim,) = manifests["StatefulSet", "strandline-controller"]["spec"]["volumeClaimTemplates"]
        mounted = pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"]
        self.assertEqual(mounted, f"{claim['metadata']['name']}-strandline-controller-0")

    def test_mistakes_are_rejected_by_name(self):
        for values, words in (
            ({}, "security.existingSecret"),
            (SECURED | {"brokers": {"replicas": 3}}, "brokers"),
            (SECURED | {"controller": {"replicas": 2}}, "replicas"),
            (SECURED | {"store": {"url": "bucket"}}, "url"),
            (SECURED | {"config": {"node.id": 7}}, "the chart sets node.id"),
            (SECURED | {"config": {"super.users": "User:bob"}}, "must keep User:CN=broker"),
            (SECURED | {"config": {"sasl.enabled.mechanisms": "SCRAM-SHA-512"}}, "must keep PLAIN"),
            (SECURED | {"podLabels": {"app.kubernetes.io/name": "kafka"}}, "the chart sets app.kubernetes.io/name"),
            (SECURED | {"image": {"repository": "registry:5000/strandline:1.0"}}, "image.tag"),
            (SECURED | {"store": {"url": "gs://bucket", "existingSecret": "keys"}}, "takes no access keys"),
            (SECURED | {"extraEnv": [{"name": "A", "value": 1}]}, "extraEnv/0/value"),
            (SECURED | {"config": {"log.flush.interval.messages": 2**63 - 1}}, "quote the value"),
            (SECURED | {"external": {"enabled": True, "hosts": ["only.one"]}}, "for each broker"),
            (OPEN | {"external": {"enabled": True, "domain": "a.test"}}, "needs security.enabled"),
        ):
            done = helm("template", "strandline", values=values)
            self.assertNotEqual(done.returncode, 0, values)
            self.assertIn(words, done.stderr)

    def test_a_setting_restarts_pods_and_a_new_broker_does_not(self):
        def templates(values):
            return [manifest["spec"]["template"] for manifest in render(values) if manifest["kind"] == "StatefulSet"]

        self.assertEqual(templates(FULL), templates(FULL | {"broker": {"replicas": 5}}))
        for before, after in zip(templates(FULL), templates(FULL | {"config": {"num.partitions": 2}}), strict=True):
            self.assertNotEqual(before, after)

    def test_a_value_cannot_add_a_property(self):
        (files,) = (m["data"] for m in render(OPEN | {"config": {"a": "1\nnode.id=7"}}) if m["kind"] == "ConfigMap")
        self.assertIn("a=1\\nnode.id=7", files["strandline-broker-0.properties"].splitlines())

    def test_the_default_local_retention_is_never_above_the_total_one(self):
        for config, has_default in (
            ({}, True),
            ({"log.retention.hours": 24}, True),
            ({"log.retention.hours": 12}, False),
            ({"log.retention.hours": 720, "log.retention.minutes": "30"}, False),
            ({"log.retention.hours": 1, "log.retention.ms": -1}, True),
            ({"log.retention.ms": "9223372036854775807"}, True),
        ):
            (files,) = (m["data"] for m in render(FULL | {"config": config}) if m["kind"] == "ConfigMap")
            self.assertEqual("log.local.retention.ms=86400000" in files["strandline-broker-0.properties"], has_default, config)

    def test_the_chart_has_the_version_of_the_program(self):
        version = subprocess.check_output([STRANDLINE, "--version"], text=True).split()[1]
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        self.assertEqual((chart["version"], chart["appVersion"]), (version, version))


class Nodes(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        pods.prepare_node()

    def setUp(self):
        self.directory = pathlib.Path(tempfile.mkdtemp())
        self.addCleanup(self.remove)
        self.node = pods.Node(self.directory, STRANDLINE, self.make_secrets())

    def remove(self):
        self.node.kill()
        for name in self.node.pods:
            pods.shell('ip -n "$1" link delete eth0; ip netns delete "$1"', name)
        pods.shell("umount /etc/hosts")
        pods.unmount(self.directory)
        shutil.rmtree(self.directory)

    def make_secrets(self):
        """With the commands of the manual."""
        manual = (ROOT / "docs/DEPLOYMENT.md").read_text()
        script = textwrap.dedent(manual[manual.index("    mkdir secret\n") : manual.index("    kubectl create secret")])
        path = f"{os.path.dirname(STRANDLINE)}:{os.environ['PATH']}"
        subprocess.run(["sh", "-ec", script], cwd=self.directory, env={"PATH": path}, check=True)
        certificate = "req -x509 -newkey rsa:2048 -nodes -subj /CN=a -addext subjectAltName=DNS:*.kafka.test -keyout tls.key -out tls.crt"
        subprocess.run(["openssl", *certificate.split()], cwd=self.directory, check=True, capture_output=True)
        return {
            "security": {file.name: file.read_text() for file in (self.directory / "secret").iterdir()},
            "keys": {"access-key-id": "strandline", "secret-access-key": "strandline-secret"},
            "tls": {name: (self.directory / name).read_text() for name in ("tls.key", "tls.crt")},
        }

    def install(self, values):
        self.node.apply(render(values))
        for pod in filter(lambda pod: pod.process, self.node.pods.values()):
            eventually(f"{pod.name} is ready", lambda pod=pod: pod.passes("readinessProbe") and pod.passes("livenessProbe"))
        return self.node.pods["strandline-broker-0"]

    def write(self, pod, count):
        at = ("--bootstrap-server", f"{pod.host}:9092", "--topic", "t", *ADMIN)
        pod.execute("kafka-topics", *at, "--create")
        pod.execute("kafka-console-producer", *at, text="".join(f"{n}\n" for n in range(count)))

    def read(self, pod, count, address=None, settings=ADMIN):
        at = ("--bootstrap-server", address or f"{pod.host}:9092", "--topic", "t", *settings)
        lines = pod.execute("kafka-console-consumer", *at, "--from-beginning", "--max-messages", str(count))
        self.assertEqual(sorted(map(int, lines.split())), list(range(count)))

    def test_the_smallest_cluster_keeps_its_records(self):
        pod = self.install(OPEN)
        self.write(pod, 100)
        pod.stop()
        self.read(self.install(OPEN), 100)

    def test_a_node_port_is_advertised_with_the_address_of_the_node(self):
        pod = self.install(NODE_PORTS)
        listed = pod.execute("kafka-cluster", "list-endpoints", "--bootstrap-server", f"{pod.host}:9095", *ADMIN)
        self.assertRegex(listed, rf"{pods.NODE_ADDRESS} +31090")

    def test_a_secured_tiered_cluster_grows_restarts_and_shrinks(self):
        minio = launch_minio(os.environ["MINIO"], f"{pods.NODE_ADDRESS}:9000", self.directory / "minio")
        self.addCleanup(lambda: (minio.kill(), minio.wait()))
        pod = self.install(FULL)
        http = ("--http", f"https://{pod.host}:9644", *ADMIN)

        def brokers():
            return json.loads(pod.execute("cluster", "status", "--json", *http))["brokers"]

        self.write(pod, 1000)
        pod.execute("tier", "restore-points", "--create", *http)
        self.assertEqual([broker["rack"] for broker in brokers()], ["zone-0", "zone-1", "zone-2"])
        self.check_metrics()
        grown = FULL | {"broker": {"replicas": 4}}
        self.install(grown)
        pod.execute("cluster", "balance", *http)
        self.assertEqual([broker["replicas"] for broker in brokers()], [3, 6, 6, 3])
        for other in list(self.node.pods.values()):
            other.stop()
            self.install(grown)
        pod.execute("cluster", "decommission", "3", *http)
        self.install(FULL)
        self.assertEqual([broker["id"] for broker in brokers()], [0, 1, 2])
        outside = (pod.root / "etc/strandline/admin.properties").read_text().replace("security/ca.crt", "tls/tls.crt")
        (pod.root / "var/lib/strandline/outside.properties").write_text(outside)
        self.read(pod, 1000, f"{pod.name}.kafka.test:9095", ("--command-config", "/var/lib/strandline/outside.properties"))

    def test_a_lost_cluster_is_restored_as_the_readme_says(self):
        minio = launch_minio(os.environ["MINIO"], f"{pods.NODE_ADDRESS}:9000", self.directory / "minio")
        self.addCleanup(lambda: (minio.kill(), minio.wait()))
        pod = self.install(FULL)
        http = ("--http", f"https://{pod.host}:9644", *ADMIN)
        self.write(pod, 1000)
        pod.execute("tier", "restore-points", "--create", *http)
        values = FULL | {"clusterId": "MkU3OEVBNTcwNTJENDM2Qg"}
        self.node.manifests = render(values)
        for name, lost in self.node.pods.items():
            lost.process.kill()
            lost.process.wait()
            lost.process = None
            pods.shell('rm -r "$1"/*', self.directory / f"{name}-data")
            for file, text in self.node.of_kind("ConfigMap")["strandline"]["data"].items():
                (self.directory / f"{name}-config" / file).write_text(text)
        self.restore(values["store"])
        self.install(values)
        topics = ("kafka-topics", "--bootstrap-server", f"{pod.host}:9092", "--list", *ADMIN)
        eventually("the topic is back", lambda: "t" in pod.execute(*topics).split())
        self.read(pod, 1000)
        pod.execute("tier", "restore", "--finish", *http)

    def restore(self, store):
        """Runs the README's commands in the restore pod, and hands its volume to the first controller."""
        manifest = yaml.safe_load(RESTORE_POD.read_text())
        # A pod gets a new claim for each mount without a volume.
        del manifest["spec"]["volumes"][0]
        self.node.secrets["strandline-security"] = self.node.secrets["security"]
        owner = {"metadata": {"namespace": "data"}, "spec": {"serviceName": "none", "template": manifest}}
        pod = self.node.pods["strandline-restore"] = pods.Pod(self.node, "strandline-restore", owner, "zone-0")
        keys = self.node.secrets["keys"]
        for name, value in (store | keys).items():
            if name != "existingSecret":
                pod.environment[f"KAFKA_STRANDLINE_REMOTE_STORE_{name.upper().replace('-', '_')}"] = value
        for line in (CHART / "README.md").read_text().splitlines():
            if line.startswith("    kubectl exec strandline-restore -- strandline "):
                pod.execute(*line.split()[5:])
        pods.shell('cp -a "$1"/. "$2"', self.directory / "strandline-restore-data", self.directory / "strandline-controller-0-data")

    def check_metrics(self):
        """Scrapes every pod as the ServiceMonitor says."""
        (endpoint,) = self.node.of_kind("ServiceMonitor")["strandline"]["spec"]["endpoints"]

        def value(reference):
            return self.node.secrets[reference["name"]][reference["key"]]

        context = ssl.create_default_context(cadata=value(endpoint["tlsConfig"]["ca"]["secret"]))
        login = base64.b64encode(":".join(value(endpoint["basicAuth"][part]) for part in ("username", "password")).encode()).decode()
        for name in self.node.pods:
            url = f"{endpoint['scheme']}://{endpoint['relabelings'][0]['replacement'].replace('${1}', name)}{endpoint['path']}"
            self.assertIn("activecontrollercount", pods.get(url, context, {"Authorization": f"Basic {login}"}))
            self.assertRaises(OSError, pods.get, url, context)


if __name__ == "__main__":
    unittest.main()
