"""Runs the pods of rendered manifests without Kubernetes, as a kubelet would.

Each pod has its own network namespace, a read-only root with its volumes, and its user.
Needs root, and private network and mount namespaces.
"""

import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import urllib.request

NODE_ADDRESS = "10.99.0.1"


def shell(script, *arguments):
    subprocess.run(["sh", "-ec", script, "sh", *map(str, arguments)], check=True)


def prepare_node():
    shell(f"mount -t tmpfs tmpfs /run; ip link set lo up; ip link add pods up type bridge; ip address add {NODE_ADDRESS}/24 dev pods")


class Node:
    """The machine of all pods. `secrets` has the files of each Secret."""

    def __init__(self, directory, binary, secrets):
        self.directory, self.binary, self.secrets = directory, binary, secrets
        self.pods, self.manifests = {}, []
        self.hosts = directory / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        shell('mount --bind "$1" /etc/hosts', self.hosts)

    def of_kind(self, kind):
        return {manifest["metadata"]["name"]: manifest for manifest in self.manifests if manifest["kind"] == kind}

    def apply(self, manifests):
        """Starts the pods that are new, and stops those that are gone. No pod restarts for a change."""
        self.manifests, wanted = manifests, set()
        for name, stateful_set in self.of_kind("StatefulSet").items():
            for ordinal in range(stateful_set["spec"]["replicas"]):
                pod = f"{name}-{ordinal}"
                wanted.add(pod)
                if pod not in self.pods:
                    self.pods[pod] = Pod(self, pod, stateful_set, f"zone-{ordinal % 3}")
        for name, pod in self.pods.items():
            if name in wanted and not pod.process:
                pod.start()
            elif name not in wanted and pod.process:
                pod.stop()

    def kill(self):
        for pod in self.pods.values():
            if pod.process:
                pod.process.kill()
                pod.process.wait()


class Pod:
    def __init__(self, node, name, stateful_set, zone):
        self.name, self.process = name, None
        self.spec = stateful_set["spec"]["template"]["spec"]
        (self.container,) = self.spec["containers"]
        self.root, self.log = node.directory / name, node.directory / f"{name}.log"
        number = 10 + len(node.pods)
        self.address = f"10.99.0.{number}"
        self.host = f"{name}.{stateful_set['spec']['serviceName']}.{stateful_set['metadata']['namespace']}.svc.cluster.local"
        service = node.of_kind("Service").get(name, {"metadata": {"annotations": {}}})
        external = service["metadata"]["annotations"].get("external-dns.alpha.kubernetes.io/hostname", "")
        with node.hosts.open("a") as hosts:
            hosts.write(f"{self.address} {self.host} {name} {external}\n")
        shell(
            'ip netns add "$1"; ip link add "veth$2" up master pods type veth peer name eth0 netns "$1";'
            'ip -n "$1" address add "$3/24" dev eth0; ip -n "$1" link set eth0 up; ip -n "$1" link set lo up',
            name, number, self.address,
        )
        fields = {"metadata.name": name, "status.hostIP": NODE_ADDRESS, "metadata.labels['topology.kubernetes.io/zone']": zone}
        self.environment = {v["name"]: v.get("value") or fields[v["valueFrom"]["fieldRef"]["fieldPath"]] for v in self.container["env"]}
        self.mount(node)

    def mount(self, node):
        mounts = {"/usr": "/usr", "/proc": "/proc", "/sys": "/sys", "/dev": "/dev", "/etc/hosts": node.hosts, "/strandline": node.binary}
        for mount in self.container["volumeMounts"]:
            mounts[mount["mountPath"]] = self.volume(node, mount["name"])
        for inside, outside in mounts.items():
            target = self.root / inside.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir() if os.path.isdir(outside) else target.touch()
        for link in ("lib", "lib64"):
            (self.root / link).symlink_to(f"usr/{link}")
        access = "ro" if self.container["securityContext"]["readOnlyRootFilesystem"] else "rw"
        shell(f'mount --bind "$1" "$1"; mount -o remount,bind,{access} "$1"', self.root)
        for inside, outside in mounts.items():
            shell('mount --bind "$1" "$2"', outside, self.root / inside.lstrip("/"))

    def volume(self, node, name):
        """A claim belongs to the pod's group. The files of a ConfigMap or a Secret belong to root."""
        directory, group = node.directory / f"{self.name}-{name}", self.spec["securityContext"]["fsGroup"]
        directory.mkdir()
        source = next((volume for volume in self.spec["volumes"] if volume["name"] == name), None)
        if source is None:
            os.chown(directory, 0, group)
            directory.chmod(0o2775)
            return directory
        if "secret" in source:
            files, mode = node.secrets[source["secret"]["secretName"]], source["secret"]["defaultMode"]
        else:
            files, mode = node.of_kind("ConfigMap")[source["configMap"]["name"]]["data"], 0o644
        for file, text in files.items():
            (directory / file).write_text(text)
            os.chown(directory / file, 0, group)
            (directory / file).chmod(mode)
        return directory

    def command(self, arguments):
        user = self.spec["securityContext"]
        enter = [shutil.which("nsenter"), f"--net=/run/netns/{self.name}", shutil.which("chroot")]
        expanded = [re.sub(r"\$\((\w+)\)", lambda found: self.environment[found[1]], word) for word in arguments]
        return [*enter, f"--userspec={user['runAsUser']}:{user['runAsGroup']}", self.root, "/strandline", *expanded]

    def start(self):
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command(self.container["args"]), env=self.environment, stdout=log, stderr=log)

    def stop(self):
        process, self.process = self.process, None
        process.send_signal(signal.SIGTERM)
        assert process.wait(self.spec["terminationGracePeriodSeconds"]) == 0, self.log.read_text()

    def execute(self, *arguments, text=""):
        """As `kubectl exec`. Returns the output."""
        command = self.command(arguments)
        done = subprocess.run(command, env=self.environment, input=text, capture_output=True, text=True, timeout=180, check=False)
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)
        return done.stdout

    def passes(self, probe):
        """A kubelet does not verify certificates."""
        assert self.process.poll() is None, self.log.read_text()
        request = self.container[probe]["httpGet"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"])
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            return get(f"{request['scheme'].lower()}://{self.address}:{port}{request['path']}", context) is not None
        except OSError:
            return False


def get(url, context, headers=None):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(urllib.request.Request(url, headers=headers or {}), timeout=10) as response:
        return response.read().decode()


def unmount(directory):
    """Detaches every mount below a directory, so that its removal reaches nothing else."""
    points = [line.split()[1] for line in pathlib.Path("/proc/mounts").read_text().splitlines()]
    for point in reversed([point for point in points if point.startswith(f"{directory}/")]):
        subprocess.run(["umount", point], check=True)
