"""Stands in for the kubelets of all nodes, the cluster's DNS and a volume provisioner. Containers are processes in sandboxes."""

import base64
import contextlib
import os
import signal
import ssl
import subprocess
import threading
import time
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from control_plane import CORE, NAMESPACE
from pods import NODE_ADDRESS, Sandbox, shell
from processes import watch_log

RESTART_SECONDS = 3
HOSTS_BYTES = 16384


class Kubelet:
    """`images` has the binary of each image tag."""

    def __init__(self, plane, images, certificate, key):
        self.plane, self.images, self.directory = plane, images, plane.directory
        self.pods, self.workers = {}, {}
        # Pods whose containers do not run, as on a machine that is down.
        self.held = set()
        # Each SIGTERM: the pod, and the other pods of its role that were not ready.
        self.stops = []
        self.errors = []
        self.stopping = threading.Event()
        self.hosts = self.directory / "hosts"
        self.hosts.touch()
        self.publish_names()
        shell('mount --bind "$1" /etc/hosts', self.hosts)
        self.logs = log_server(self.directory, certificate, key)
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        while not self.stopping.wait(0.5):
            with self.noting_errors():
                self.provision()
                self.pods = self.plane.list("pods")
                for name, pod in self.pods.items():
                    known = self.workers.get(name)
                    if pod["spec"].get("nodeName") and (not known or known.uid != pod["metadata"]["uid"] and not known.is_alive()):
                        self.workers[name] = Worker(self, pod)
                self.publish_names()

    @contextlib.contextmanager
    def noting_errors(self):
        try:
            yield
        except Exception:
            self.errors.append(traceback.format_exc())

    def stop(self):
        self.stopping.set()
        for thread in [self.thread, *self.workers.values()]:
            thread.join()
        self.logs.shutdown()

    def provision(self):
        for name, claim in self.plane.list("persistentvolumeclaims").items():
            uid, wanted = claim["metadata"]["uid"], claim["spec"]["resources"]["requests"]
            if not claim["spec"].get("volumeName"):
                owner = {"namespace": NAMESPACE, "name": name, "uid": uid}
                spec = {"capacity": wanted, "accessModes": ["ReadWriteOnce"], "storageClassName": "disks", "hostPath": {"path": "/unused"}}
                self.plane.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": uid}, "spec": spec | {"claimRef": owner}})
            elif claim["status"].get("capacity", wanted) != wanted:
                self.plane.call("PATCH", f"/api/v1/persistentvolumes/{uid}", {"spec": {"capacity": wanted}})
                self.plane.call("PATCH", f"{CORE}/persistentvolumeclaims/{name}/status", {"status": {"capacity": wanted}})

    def publish_names(self):
        """A pod keeps its name without its Service, as in its own hosts file. The length is fixed, so no reader finds the file empty."""
        services, lines = self.plane.list("services"), ["127.0.0.1 localhost", "127.0.0.1 kubernetes.default.svc.cluster.local"]
        for name, worker in list(self.workers.items()):
            sandbox, subdomain = worker.sandbox, worker.spec.get("subdomain")
            annotations = services.get(name, {}).get("metadata", {}).get("annotations", {})
            if sandbox and subdomain in services:
                lines.append(f"{sandbox.address} {subdomain}.{NAMESPACE}.svc.cluster.local")
            if sandbox and subdomain:
                external = annotations.get("external-dns.alpha.kubernetes.io/hostname", "")
                lines.append(f"{sandbox.address} {name}.{subdomain}.{NAMESPACE}.svc.cluster.local {name} {external}")
        with self.hosts.open("r+") as hosts:
            hosts.write("\n".join(lines).ljust(HOSTS_BYTES, "\n"))

    def crash(self, *names):
        """Kills the containers, and holds them until `held` loses their names."""
        self.held.update(names)
        for name in names:
            self.workers[name].kill()

    def is_ready(self, name):
        worker = self.workers.get(name)
        sandbox = worker and worker.sandbox
        return bool(sandbox) and sandbox.passes("readinessProbe")


class Worker(threading.Thread):
    """The life of one pod."""

    def __init__(self, kubelet, pod):
        super().__init__(daemon=True)
        self.kubelet, self.plane, self.pod, self.spec = kubelet, kubelet.plane, pod, pod["spec"]
        self.name, self.uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        (self.container,) = self.spec["containers"]
        self.sandbox = self.process = self.reported = None
        self.log = kubelet.directory / f"{self.name}.log"
        self.start()

    def current(self):
        pod = self.kubelet.pods.get(self.name)
        return pod if pod and pod["metadata"]["uid"] == self.uid and not self.kubelet.stopping.is_set() else None

    def lives(self, pause=0.0):
        time.sleep(pause)
        pod = self.current()
        return bool(pod) and "deletionTimestamp" not in pod["metadata"]

    def run(self):
        with self.kubelet.noting_errors(), self.log.open("a") as log:
            watch_log(self.log)
            self.output = {"stdout": log, "stderr": log}
            try:
                self.report("Pending")
                self.run_containers()
                while self.lives(0.2):
                    pass
                self.terminate()
            finally:
                self.kill()
                sandbox, self.sandbox = self.sandbox, None
                if sandbox:
                    sandbox.remove()
            # The Job controller counts a pod before it lets it go.
            if self.reported[0] not in ("Succeeded", "Failed"):
                self.report("Failed")
            self.plane.call("DELETE", f"{CORE}/pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def run_containers(self):
        binary = self.kubelet.images.get(self.container["image"].rpartition(":")[2])
        while not (binary and (volumes := self.sync_volumes())):
            if not self.lives(1):
                return
        node = self.plane.call("GET", f"/api/v1/nodes/{self.spec['nodeName']}")
        # As from Kubernetes 1.35 on.
        zone = node["metadata"]["labels"]["topology.kubernetes.io/zone"]
        fields = {"metadata.name": self.name, "status.hostIP": NODE_ADDRESS, "metadata.labels['topology.kubernetes.io/zone']": zone}
        self.sandbox = Sandbox(self.kubelet.directory, self.pod, binary, volumes, fields)
        for container in self.spec.get("initContainers", []):
            while self.run_once(container) != 0:
                if not self.lives(RESTART_SECONDS):
                    return
        while (status := self.run_once(self.container)) is not None:
            if self.spec["restartPolicy"] == "Never":
                self.report("Failed" if status else "Succeeded")
                return
            self.report("Running")
            if not self.lives(RESTART_SECONDS):
                return

    def run_once(self, container):
        """The exit status, or None if the pod was deleted."""
        while self.name in self.kubelet.held and self.lives(0.2):
            pass
        if not self.lives():
            return None
        self.sync_volumes()
        self.process = self.sandbox.start(container, **self.output)
        while self.process.poll() is None:
            if not self.lives(1 if "readinessProbe" in container else 0.2):
                return None
            if "readinessProbe" in container:
                self.report("Running", self.sandbox.passes("readinessProbe"))
        return self.process.returncode

    def terminate(self):
        pod = self.current()
        if not pod or not self.process or self.process.poll() is not None or self.reported[0] != "Running":
            return
        deadline = time.monotonic() + pod["metadata"]["deletionGracePeriodSeconds"]
        if hook := self.container.get("lifecycle", {}).get("preStop"):
            waiting = self.sandbox.execute(self.container, hook["exec"]["command"], **self.output)
            while waiting.poll() is None and self.process.poll() is None and time.monotonic() < deadline and self.current():
                time.sleep(0.05)
            kill(waiting)
        if self.process.poll() is None:
            role = self.name.rpartition("-")[0]
            others = [name for name in self.kubelet.pods if name.startswith(role) and name != self.name]
            self.kubelet.stops.append((self.name, [name for name in others if not self.kubelet.is_ready(name)]))
            self.process.terminate()
            self.process.wait(max(2, deadline - time.monotonic()))

    def kill(self):
        if self.process and self.process.returncode is None:
            kill(self.process)

    def report(self, phase, is_ready=False):
        if self.reported != (phase, is_ready):
            condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            status = {"phase": phase, "conditions": [condition]}
            self.plane.call("PATCH", f"{CORE}/pods/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status})
            self.reported = (phase, is_ready)

    def sync_volumes(self):
        """The directory of each volume; None if a source is missing, whose earlier files stay."""
        found, group = {}, self.spec["securityContext"]["fsGroup"]
        for volume in self.spec["volumes"]:
            directory, files, mode = self.kubelet.directory / f"{self.uid}-{volume['name']}", {}, 0o644
            if claim := volume.get("persistentVolumeClaim"):
                claim = self.plane.call("GET", f"{CORE}/persistentvolumeclaims/{claim['claimName']}")
                directory = self.kubelet.directory / f"claim-{claim['metadata']['uid']}"
            elif reference := volume.get("configMap") or volume.get("secret"):
                path = f"configmaps/{reference['name']}" if "configMap" in volume else f"secrets/{reference['secretName']}"
                if not (source := self.plane.call("GET", f"{CORE}/{path}")):
                    return None
                decode = base64.b64decode if "secret" in volume else str.encode
                files, mode = {name: decode(text) for name, text in source["data"].items()}, reference["defaultMode"]
            directory.mkdir(exist_ok=True)
            os.chown(directory, 0, group)
            directory.chmod(0o2755 if files else 0o2775)
            for old in directory.iterdir() if files else ():
                old.unlink()
            for name, content in files.items():
                (directory / name).write_bytes(content)
                (directory / name).chmod(mode)
            found[volume["name"]] = directory
        return found

    def execute(self, *words, text=""):
        """As `kubectl exec`. Returns the output."""
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = self.sandbox.execute(self.container, words, **pipes)
        try:
            output, errors = process.communicate(text, timeout=180)
        finally:
            kill(process)
        assert process.returncode == 0, (words, output, errors)
        return output


def kill(process):
    """With the processes that it has left behind."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def log_server(directory, certificate, key):
    """The API server reads /containerLogs/NAMESPACE/POD/CONTAINER here."""

    class Logs(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write((directory / f"{self.path.split('/')[3]}.log").read_bytes())

        def log_message(self, *_):
            pass

    server = ThreadingHTTPServer((NODE_ADDRESS, 10250), Logs)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server
