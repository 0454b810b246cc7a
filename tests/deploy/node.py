"""One real Kubernetes node: the kubelet, containerd, kube-proxy and CoreDNS.

Needs root, and private network, mount and PID namespaces. IMAGES names an archive of images, and COREDNS the program.
"""

import json
import os
import subprocess

from control_plane import PROGRAMS
from pods import NODE_ADDRESS, shell
from processes import launch, wait_for

NAME = "node"
# The kubelet would change these for the whole machine.
KERNEL_SETTINGS = (
    *("vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops"),
    *("kernel/keys/root_maxkeys", "kernel/keys/root_maxbytes"),
)
CONTAINERD = """
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/sandbox:test"
# A machine may deny root a lower score for the out-of-memory killer.
restrict_oom_score_adj = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{directory}/cni" }}
"""
NETWORK = {
    "type": "bridge",
    "bridge": "pods",
    "hairpinMode": True,
    "ipam": {"type": "host-local", "subnet": "10.99.0.0/16", "rangeStart": "10.99.1.1", "routes": [{"dst": "0.0.0.0/0"}]},
}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
    "clusterDNS": [NODE_ADDRESS],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "failSwapOn": False,
    "evictionHard": {"memory.available": "1Mi"},
    "imageGCHighThresholdPercent": 100,
}


class Node:
    def __init__(self, plane):
        self.plane, self.directory, self.processes = plane, plane.directory, []
        self.volumes = 0

    def write(self, name, text):
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        return path

    def launch(self, program, *arguments):
        log = self.directory / f"{os.path.basename(program)}.log"
        self.processes.append(launch([program, *arguments], log, {"PATH": os.environ["PATH"], "HOME": str(self.directory)}))

    def isolate(self):
        """The programs keep their state in the test's directory."""
        for name in ("lib", "log"):
            (self.directory / name).mkdir()
        (self.directory / "lib/dbus").mkdir()
        shell('mount --bind "$1/lib" /var/lib; mount --bind "$1/log" /var/log; mount --make-rshared /var/lib', self.directory)
        for setting in KERNEL_SETTINGS:
            shell('mount --bind "$1" "$2"', self.write(f"sysctl/{setting.replace('/', '.')}", "0"), f"/proc/sys/{setting}")
        shell('mount --bind "$1" /etc/resolv.conf', self.write("resolv.conf", f"nameserver {NODE_ADDRESS}\n"))
        shell("ip route add default dev pods; echo 1 >/proc/sys/net/ipv4/ip_forward")

    def start(self):
        self.isolate()
        self.write("cni/pods.conflist", json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [NETWORK]}))
        self.launch("containerd", "--config", self.write("containerd.toml", CONTAINERD.format(directory=self.directory)))
        load = ["ctr", "--namespace", "k8s.io", "images", "import", os.environ["IMAGES"]]
        wait_for("containerd has the images", lambda: subprocess.run(load, capture_output=True, check=False).returncode == 0)
        shared = (f"--kubeconfig={self.plane.config}", f"--hostname-override={NAME}")
        settings = (f"--config={self.write('kubelet.json', json.dumps(KUBELET))}", f"--volume-plugin-dir={self.directory}/plugins")
        self.launch(PROGRAMS / "kubelet", *shared, *settings, f"--node-ip={NODE_ADDRESS}", "--node-labels=topology.kubernetes.io/zone=zone")
        self.launch(PROGRAMS / "kube-proxy", *shared, "--conntrack-max-per-core=0", "--cluster-cidr=10.99.0.0/16")
        zones = f".:53 {{\n bind {NODE_ADDRESS}\n kubernetes cluster.local {{\n kubeconfig {self.plane.config} test\n }}\n}}\n"
        self.launch(os.environ["COREDNS"], "-conf", self.write("Corefile", zones))
        wait_for("the node is ready", self.is_ready, 120)
        local = {"metadata": {"name": "local"}, "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
        self.plane.call("POST", "/apis/storage.k8s.io/v1/storageclasses", local)

    def is_ready(self):
        conditions = (self.plane.call("GET", f"/api/v1/nodes/{NAME}") or {}).get("status", {}).get("conditions", [])
        return any((condition["type"], condition["status"]) == ("Ready", "True") for condition in conditions)

    def add_volumes(self, count):
        """Empty directories of root in the class `local`. The kubelet gives each to the `fsGroup` of its pod."""
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NAME]}
        for _ in range(count):
            self.volumes += 1
            path = self.directory / f"volume-{self.volumes}"
            (path / "lost+found").mkdir(0o700, parents=True)
            spec = {"storageClassName": "local", "capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"]}
            spec["local"] = {"path": str(path)}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}
            self.plane.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": path.name}, "spec": spec})

    def stop(self):
        """Only a deletion through containerd removes the control groups of containers."""
        containerd, *others = self.processes
        for process in others:
            process.kill()
            process.wait()
        shell("ctr -n k8s.io tasks list -q | xargs -r -n 1 ctr -n k8s.io tasks delete --force >/dev/null 2>&1 || true")
        containerd.kill()
        containerd.wait()
        shell("umount --lazy /var/lib /var/log /etc/resolv.conf")
