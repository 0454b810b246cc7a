"""The base of the tests that install the chart: a control plane, the manual's Secret, MinIO and Helm. A subclass adds the nodes."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import textwrap
import unittest

import pods
import yaml
from chart import CHART, FULL, ROOT, STRANDLINE
from control_plane import NAMESPACE, PROGRAMS, ControlPlane
from load import Load, client_settings
from processes import KEY, launch_minio, wait_for

ADMIN = ("--command-config", "/etc/strandline/admin.properties")
DOMAIN = f"strandline-pods.{NAMESPACE}.svc.cluster.local"
BROKERS = [f"strandline-broker-{number}" for number in range(4)]
CONTROLLERS = [f"strandline-controller-{number}" for number in range(3)]
HTTP = ("--http", ",".join(f"https://{name}.{DOMAIN}:9644" for name in BROKERS[:3]), *ADMIN)
# The control plane has no Prometheus Operator.
TIERED = FULL | {"serviceMonitor": {"enabled": False}}


def version(chart):
    return yaml.safe_load((chart / "Chart.yaml").read_text())["appVersion"]


def printed(page, heading):
    """The first block of commands after a heading."""
    section = page.read_text().partition(f"# {heading}\n")[2]
    return textwrap.dedent(section[section.index("\n\n    ") :].strip("\n").partition("\n\n")[0])


class ReleaseCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        pods.prepare_node()
        cls.directory = pathlib.Path(tempfile.mkdtemp(prefix="strandline-chart."))
        cls.addClassCleanup(cls.remove_directory)
        cls.plane = ControlPlane(cls.directory)
        cls.addClassCleanup(cls.plane.stop)
        cls.plane.start()
        programs = [os.path.dirname(STRANDLINE), os.path.dirname(os.environ["HELM"]), str(PROGRAMS), os.environ["PATH"]]
        cls.environment = cls.plane.environment | {"PATH": ":".join(programs)}
        (cls.directory / "config").symlink_to(ROOT / "config")
        cls.shell(printed(ROOT / "docs/DEPLOYMENT.md", "Kubernetes").replace("strandline-security", "security"))
        cls.shell(f"""
            openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=a -addext 'subjectAltName=DNS:*.kafka.test' -keyout tls.key -out tls.crt
            kubectl create secret tls tls --cert tls.crt --key tls.key
            kubectl create secret generic keys --from-literal access-key-id={KEY[0]} --from-literal secret-access-key={KEY[1]}
        """)
        minio = launch_minio(os.environ["MINIO"], f"{pods.NODE_ADDRESS}:9000", cls.directory / "minio")
        cls.addClassCleanup(lambda: (minio.kill(), minio.wait()))

    @classmethod
    def remove_directory(cls):
        pods.shell("umount /etc/hosts || true")
        pods.unmount(cls.directory)
        if not os.environ.get("KEEP"):
            shutil.rmtree(cls.directory)

    @classmethod
    def shell(cls, script, is_checked=True):
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        done = subprocess.run(["bash", "-ec", script], cwd=cls.directory, env=cls.environment, timeout=600, check=False, **output)
        assert done.returncode == 0 or not is_checked, (script, done.stdout)
        return done

    def node_errors(self):
        """The failures of a stand-in for the nodes."""
        return []

    def strandline(self, *words):
        """Runs a command in the first broker's pod."""
        raise NotImplementedError

    def helm(self, values, *options, chart=CHART, is_checked=True):
        (self.directory / "my-values.yaml").write_text(json.dumps(values))
        return self.shell(f"helm upgrade --install strandline {chart} --values my-values.yaml {' '.join(options)}", is_checked)

    def deploy(self, values, *options, chart=CHART):
        self.helm(values, *options, chart=chart)
        self.await_rollout()

    def await_rollout(self):
        def is_done(name):
            found = self.plane.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{name}")
            counts = {found["status"].get(count) for count in ("replicas", "updatedReplicas", "availableReplicas")}
            return found["status"].get("observedGeneration") == found["metadata"]["generation"] and counts == {found["spec"]["replicas"]}

        wait_for("the rollout", lambda: self.node_errors() or is_done("strandline-broker") and is_done("strandline-controller"), 300)
        self.assertEqual(self.node_errors(), [])

    def start_load(self, is_secured=True):
        secrets = [(self.directory / "secret" / name).read_text() for name in ("ca.crt", "admin-password") if is_secured]
        load = Load(client_settings(",".join(f"{name}.{DOMAIN}:9092" for name in BROKERS[:3]), *secrets))
        self.addCleanup(load.stop)
        return load

    def await_topic(self):
        topics = ("kafka-topics", "--bootstrap-server", f"{BROKERS[0]}.{DOMAIN}:9092", "--list", *ADMIN)
        wait_for("the topic is back", lambda: "load" in self.strandline(*topics).split())
