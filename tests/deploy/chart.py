"""Tests the schema and the manifests of the Helm chart. chart_operations.py installs it.

Usage: tests/deploy/run helm    # which passes HELM and STRANDLINE
"""

import json
import os
import pathlib
import re
import subprocess
import unittest

import kubernetes_validate
import pods
import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "config/helm/strandline"
STRANDLINE = os.environ["STRANDLINE"]
OPEN = {"security": {"enabled": False}, "broker": {"replicas": 1}, "controller": {"replicas": 1}}
SECURED = {"security": {"existingSecret": "security"}}
FULL = SECURED | {
    "store": {"url": "s3://bucket/prefix", "endpoint": f"http://{pods.NODE_ADDRESS}:9000", "region": "us-east-1", "existingSecret": "keys"},
    "external": {"enabled": True, "domain": "kafka.test", "tlsSecret": "tls"},
    "image": {"repository": "registry:5000/strandline"},
    "serviceMonitor": {"enabled": True, "strimziLabels": True},
    "serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::123456789012:role/strandline"}},
    "config": {"strandline.remote.store.create.bucket": True, "log.retention.ms": 604800000},
}
NODE_PORTS = SECURED | {"external": {"enabled": True, "type": "NodePort"}, "broker": {"replicas": 1}, "controller": {"replicas": 1}}
APART = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app.kubernetes.io/component": "broker"}}}
ZONED = {"key": "topology.kubernetes.io/zone", "operator": "Exists"}
AFFINITY = {
    "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [APART]},
    "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": [ZONED]}]}},
}
PLACED = SECURED | {
    "broker": {"affinity": AFFINITY, "priorityClassName": "system-cluster-critical"},
    "podSecurityContext": {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 0},
    "extraVolumes": [{"name": "further", "secret": {"secretName": "keys"}}],
    "extraVolumeMounts": [{"name": "further", "mountPath": "/etc/further"}],
}
RESTORED = FULL | {"restore": {"name": "drill", "arguments": ["--point", "7"]}}


def helm(*arguments, values):
    command = [os.environ["HELM"], *arguments, CHART, "--namespace", "data", "--kube-version", "1.35.0", "--values", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)


def render(values):
    done = helm("template", "strandline", values=values)
    assert done.returncode == 0, done.stderr
    return [manifest for manifest in yaml.safe_load_all(done.stdout) if manifest]


def broker_properties(values):
    (files,) = (m["data"] for m in render(values) if m["kind"] == "ConfigMap" and m["metadata"]["name"].startswith("strandline-broker-"))
    return files["strandline-broker-0.properties"].splitlines()


class Manifests(unittest.TestCase):
    def test_only_its_switch_opens_the_schema_registry(self):
        for is_enabled in (False, True):
            properties = broker_properties({"security": {"enabled": False}, "registry": {"enabled": is_enabled}})
            self.assertEqual("strandline.registry.listener=0.0.0.0:8081" in properties, is_enabled)

    def test_manifests_fit_the_schemas_of_kubernetes(self):
        for values in (OPEN, SECURED, FULL, NODE_PORTS, RESTORED, PLACED):
            linted = helm("lint", "--strict", values=values)
            self.assertEqual(linted.returncode, 0, linted.stdout)
            for manifest in render(values):
                # Kubernetes has no schema of this custom resource.
                if manifest["kind"] != "ServiceMonitor":
                    kubernetes_validate.validate(manifest, "1.35", strict=True)

    def test_a_broker_with_an_offline_replica_keeps_its_clients(self):
        for values in (OPEN, FULL, NODE_PORTS):
            services = [manifest["spec"] for manifest in render(values) if manifest["kind"] == "Service"]
            self.assertEqual({service.get("publishNotReadyAddresses") for service in services}, {True})

    def test_mistakes_are_rejected_by_name(self):
        for values, words in (
            ({}, "security.existingSecret"),
            (SECURED | {"brokers": {"replicas": 3}}, "brokers"),
            (SECURED | {"controller": {"replicas": 2}}, "replicas"),
            (SECURED | {"store": {"url": "bucket"}}, "url"),
            (SECURED | {"restore": {"name": "a"}}, "restore.name needs store.url"),
            (FULL | {"restore": {"name": "../a"}}, "restore/name"),
            (SECURED | {"config": {"node.id": 7}}, "the chart sets node.id"),
            (SECURED | {"config": {"super.users": "User:bob"}}, "must keep User:CN=broker"),
            (SECURED | {"config": {"sasl.enabled.mechanisms": "SCRAM-SHA-512"}}, "must keep PLAIN"),
            (SECURED | {"podLabels": {"app.kubernetes.io/name": "kafka"}}, "the chart sets app.kubernetes.io/name"),
            (SECURED | {"image": {"repository": "registry:5000/strandline:1.0"}}, "image.tag"),
            (SECURED | {"store": {"url": "gs://bucket", "existingSecret": "keys"}}, "takes no access keys"),
            (SECURED | {"extraVolumes": [{"name": "data", "emptyDir": {}}]}, "the chart uses the name data"),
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

        for values in (FULL, RESTORED):
            self.assertEqual(templates(values), templates(values | {"broker": {"replicas": 5}}))
        for before, after in zip(templates(FULL), templates(FULL | {"config": {"num.partitions": 2}}), strict=True):
            self.assertNotEqual(before, after)

    def test_the_manual_forwards_the_http_port_of_a_broker(self):
        name, port = re.search(r"kubectl port-forward (\S+)-0 (\d+)", (ROOT / "docs/CONSOLE.md").read_text()).groups()
        (brokers,) = (m for m in render(SECURED) if m["kind"] == "StatefulSet" and m["metadata"]["name"] == name)
        ports = brokers["spec"]["template"]["spec"]["containers"][0]["ports"]
        self.assertEqual([one["containerPort"] for one in ports if one["name"] == "http"], [int(port)])

    def test_a_security_context_keeps_the_fields_that_it_does_not_name(self):
        values = OPEN | {"podSecurityContext": {"runAsUser": "auto", "runAsGroup": "auto", "fsGroup": None, "runAsNonRoot": False}}
        values |= {"containerSecurityContext": {"readOnlyRootFilesystem": False}}
        specs = [m["spec"]["template"]["spec"] for m in render(values) if m["kind"] in ("StatefulSet", "Job")]
        self.assertEqual(len(specs), 3)
        for spec in specs:
            self.assertEqual(spec["securityContext"].keys(), {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"})
            self.assertIs(spec["securityContext"]["runAsNonRoot"], False)
            context = spec["containers"][0]["securityContext"]
            self.assertEqual((context["readOnlyRootFilesystem"], context["capabilities"]), (False, {"drop": ["ALL"]}))

    def test_a_security_context_has_only_fields_of_kubernetes_and_keeps_dropping_capabilities(self):
        for wrong in ({"enabled": False}, {"runasuser": 7}, {"runAsUser": "12345"}, {"runAsUser": "Auto"}):
            self.assertIn("podSecurityContext", helm("template", "strandline", values=OPEN | {"podSecurityContext": wrong}).stderr)
        manifests = render(OPEN | {"containerSecurityContext": {"capabilities": {"add": ["SYS_NICE"]}}})
        (container,) = next(m for m in manifests if m["kind"] == "StatefulSet")["spec"]["template"]["spec"]["containers"]
        self.assertEqual(container["securityContext"]["capabilities"], {"add": ["SYS_NICE"], "drop": ["ALL"]})

    def test_a_value_cannot_add_a_property(self):
        self.assertIn("a=1\\nnode.id=7", broker_properties(OPEN | {"config": {"a": "1\nnode.id=7"}}))

    def test_the_default_local_retention_is_never_above_the_total_one(self):
        for config, has_default in (
            ({}, True),
            ({"log.retention.hours": 24}, True),
            ({"log.retention.hours": 12}, False),
            ({"log.retention.hours": 720, "log.retention.minutes": "30"}, False),
            ({"log.retention.hours": 1, "log.retention.ms": -1}, True),
            ({"log.retention.ms": "9223372036854775807"}, True),
        ):
            self.assertEqual("log.local.retention.ms=86400000" in broker_properties(FULL | {"config": config}), has_default, config)

    def test_the_chart_has_the_version_of_the_program(self):
        version = subprocess.check_output([STRANDLINE, "--version"], text=True).split()[1]
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        self.assertEqual((chart["version"], chart["appVersion"]), (version, version))


if __name__ == "__main__":
    unittest.main()
