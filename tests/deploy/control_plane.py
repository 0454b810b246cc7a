"""The real control plane of Kubernetes: etcd, the API server, the scheduler and the controllers. KUBERNETES names their directory."""

import json
import os
import pathlib
import ssl
import subprocess
import urllib.error
import urllib.request

from pods import NODE_ADDRESS
from processes import launch, wait_for

PROGRAMS = pathlib.Path(os.environ["KUBERNETES"])
NAMESPACE = "data"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
URL, TOKEN = "https://127.0.0.1:6443", "token-of-a-test"
CONTROLLERS = "statefulset,job,disruption,garbagecollector,serviceaccount,persistentvolume-binder,pvc-protection,endpointslice"


class ControlPlane:
    def __init__(self, directory):
        self.directory, self.processes = directory, []
        self.config = directory / "kubeconfig"
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
        self.environment = {"KUBECONFIG": str(self.config), "HOME": str(directory)}

    def launch(self, program, *arguments):
        self.processes.append(launch([PROGRAMS / program, *arguments], self.directory / f"{program}.log", {}))

    def start(self):
        key, tokens = self.directory / "accounts.key", self.directory / "tokens"
        subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
        tokens.write_text(f"{TOKEN},admin,1,system:masters\n")
        config = {
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": URL, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
        }
        self.config.write_text(json.dumps({"apiVersion": "v1", "kind": "Config"} | config))
        self.config.chmod(0o600)
        self.launch("etcd", f"--data-dir={self.directory}/etcd", "--unsafe-no-fsync")
        self.launch(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            f"--advertise-address={NODE_ADDRESS}",
            "--endpoint-reconciler-type=none",
            f"--cert-dir={self.directory}/certificates",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={URL}",
            f"--token-auth-file={tokens}",
            "--kubelet-preferred-address-types=InternalIP",
            # The stand-in for the kubelet does not report the conditions of a node.
            "--disable-admission-plugins=TaintNodesByCondition",
        )
        wait_for("the API server", lambda: self.call("GET", "/api/v1/namespaces/default"), 120)
        shared = (f"--kubeconfig={self.config}", "--leader-elect=false", "--secure-port=0")
        self.launch("kube-controller-manager", *shared, f"--controllers={CONTROLLERS}", "--pvclaimbinder-sync-period=1s")
        self.launch("kube-scheduler", *shared)
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        default = {"name": "disks", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        storage_class = {"metadata": default, "provisioner": "test/disks", "allowVolumeExpansion": True}
        self.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()

    def call(self, method, path, body=None):
        """None if the object is missing or has changed, or the server is not up."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        request = urllib.request.Request(URL + path, body and json.dumps(body).encode(), headers, method=method)
        try:
            with self.opener.open(request, timeout=60) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            assert error.code in (404, 409), (path, error.read())
        except OSError:
            pass
        return None

    def list(self, kind):
        return {item["metadata"]["name"]: item for item in (self.call("GET", f"{CORE}/{kind}") or {}).get("items", [])}

    def set_nodes(self, count):
        """Node N is in zone N modulo 3."""
        self.call("DELETE", "/api/v1/nodes")
        for number in range(count):
            name = f"node-{number}"
            labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": f"zone-{number % 3}"}
            resources = {"cpu": "16", "memory": "64Gi", "pods": "100"}
            status = {"capacity": resources, "allocatable": resources, "addresses": [{"type": "InternalIP", "address": NODE_ADDRESS}]}
            self.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
