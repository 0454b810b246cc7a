"""Changes a cluster of the Terraform module under load: the real provider on moto, whose instances run real brokers.

Usage: tests/deploy/run day-two    # which passes the programs, in a new network namespace

The first state is written by OLD_MODULE, with the brokers OLD_STRANDLINE, of release 0.1.2, and with provider 5.
"""

import contextlib
import json
import logging
import os
import pathlib
import shutil
import subprocess
import sys
import time

WORK, ROOT = pathlib.Path(sys.argv[1]), pathlib.Path(__file__).resolve().parents[2]
STRANDLINE = os.environ["STRANDLINE"]
OLD, NEW, ARM = "a" * 64, "b" * 64, "c" * 64
IMAGES = [
    {"ami_id": f"ami-0000000{number}", "name": f"debian-12-{name}-1", "architecture": architecture, "owner_id": "136693071363"}
    | {"state": "available", "public": True, "root_device_name": "/dev/xvda", "root_device_type": "ebs"}
    for number, (name, architecture) in enumerate((("amd64", "x86_64"), ("arm64", "arm64")))
]
(WORK / "images.json").write_text(json.dumps(IMAGES))
# moto reads these when it is imported.
os.environ |= {"MOTO_AMIS_PATH": str(WORK / "images.json"), "MOTO_IAM_LOAD_MANAGED_POLICIES": "true"}

import boto3  # noqa: E402
from instances import CREDENTIALS, ENDPOINT, Instances  # noqa: E402
from load import Load, client_settings  # noqa: E402
from moto.ec2.models.security_groups import SecurityGroupRule  # noqa: E402
from moto.server import ThreadedMotoServer  # noqa: E402
from processes import wait_for  # noqa: E402

os.environ |= CREDENTIALS | {"AWS_DEFAULT_REGION": "eu-west-1", "AWS_EC2_METADATA_DISABLED": "true", "CHECKPOINT_DISABLE": "1"}
os.environ |= {"PATH": f"{os.path.dirname(STRANDLINE)}:{os.environ['PATH']}", "TF_IN_AUTOMATION": "1", "TF_CLI_ARGS_apply": "-no-color"}
os.environ |= {"NO_PROXY": "*", "no_proxy": "*"}
BEGAN = time.monotonic()


def run(*command, error=None):
    """Returns the output on one line."""
    done = subprocess.run(command, cwd=WORK, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=1800, check=False)
    text = " ".join(done.stdout.split())
    assert (done.returncode != 0) == (error is not None) and (error or "") in text, (command, done.stdout[-4000:])
    return text


def step(name):
    print(f"{time.monotonic() - BEGAN:4.0f} s  {name}", flush=True)


class Deployment:
    def __init__(self, instances):
        self.instances, self.ec2 = instances, boto3.client("ec2")
        secrets = boto3.client("secretsmanager")
        arns = {name: secrets.create_secret(Name=name, SecretString=name * 10)["ARN"] for name in ("authority", "admin", "metrics")}
        self.inputs = {"source": "./module", "name": "orders", "bucket_name": "orders", "secret_arns": arns, "enable_nat_gateway": False}
        self.inputs |= {"package_url": "https://packages.test/strandline_amd64.deb", "package_sha256": OLD}
        self.inputs |= {"number_of_availability_zones": 2, "number_of_broker_nodes": 4}

    def write(self, changes):
        provider = {"region": "eu-west-1", "skip_credentials_validation": True, "skip_metadata_api_check": True, "s3_use_path_style": True}
        # Provider 6 would put the account's id in front of the simulator's address.
        provider["skip_requesting_account_id"] = True
        (WORK / "main.tf.json").write_text(json.dumps({"provider": {"aws": provider}, "module": {"orders": self.inputs | changes}}))

    def use_module(self, source):
        shutil.rmtree(WORK / "module", ignore_errors=True)
        shutil.copytree(source, WORK / "module")
        self.write({})
        self.use_provider(os.environ["OLD_PLUGINS"])

    def use_provider(self, plugins):
        return run("terraform", "init", "-upgrade", "-no-color", "-input=false", f"-plugin-dir={plugins}")

    def apply(self, **changes):
        self.inputs |= changes
        self.write({})
        return run("terraform", "apply", "-auto-approve", "-input=false")

    def assert_refused(self, error, **changes):
        self.write(changes)
        run("terraform", "plan", "-no-color", "-input=false", error=error)
        self.write({})

    def assert_stops(self, *ids):
        stops, self.instances.stops = self.instances.stops, []
        assert stops == [(broker, []) for broker in ids], stops

    def operate(self, *words, error=None):
        return run(WORK / "module/operate", *words, error=error)

    def machines(self, attribute):
        return [attribute(machine) for _, machine in sorted(self.instances.machines.items())]

    def await_brokers(self):
        wait_for("the brokers are in sync", lambda: all(self.machines(lambda machine: machine.is_in_sync())), 120)

    def volumes(self):
        return {volume["VolumeId"]: volume["Size"] for volume in self.ec2.describe_volumes()["Volumes"] if volume.get("Tags")}

    def strandline(self, *words):
        http = f"https://{self.instances.machines[1].address}:9644"
        return run("strandline", *words, "--http", http, "--command-config", "admin.properties")

    def start_load(self):
        ca = subprocess.check_output([STRANDLINE, "authority", self.instances.machines[1].file], text=True)
        (WORK / "ca.pem").write_text(ca)
        login = 'PlainLoginModule required username="admin" password="${aws-sm:admin}";'
        settings = ["security.protocol=SASL_SSL", "ssl.truststore.location=ca.pem", "sasl.mechanism=PLAIN", f"sasl.jaas.config={login}"]
        (WORK / "admin.properties").write_text("\n".join(settings))
        return Load(client_settings(",".join(self.machines(lambda machine: f"{machine.address}:9092")), ca, "admin" * 10))


def upgrade(deployment):
    step("the state of the last release is upgraded")
    deployment.use_module(ROOT / "terraform")
    deployment.operate("roll", error="run `terraform apply` first")
    text = deployment.apply()
    assert " 0 destroyed" in text, text

    step("a plain apply stops nothing: one more zone, larger disks, another type and package, versions")
    zones, volumes = deployment.machines(lambda machine: machine.properties["broker.rack"]), deployment.volumes()
    text = deployment.apply(
        number_of_availability_zones=3,
        enable_secrets_manager_endpoint=True,
        egress_rules={"source": {"port": 9092, "cidr_block": "10.9.0.0/16"}},
        broker_node_storage_info={"volume_size": 300},
        broker_node_instance_type="m7i.xlarge",
        package_sha256=NEW,
        ebs_kms_key_arn=boto3.client("kms").create_key()["KeyMetadata"]["Arn"],
        bucket_versioning_enabled=True,
        tags={"team": "orders"},
    )
    assert " 0 destroyed" in text and "bills every deleted record" in text and "keep their instance type" in text, text
    assert deployment.volumes() == dict.fromkeys(volumes, 300)
    (endpoint,) = (one for one in deployment.ec2.describe_vpc_endpoints()["VpcEndpoints"] if one["VpcEndpointType"] == "Interface")
    subnets = deployment.ec2.describe_subnets(SubnetIds=endpoint["SubnetIds"])["Subnets"]
    assert len({subnet["AvailabilityZone"] for subnet in subnets}) == 3, subnets
    deployment.assert_stops()

    step("the brokers are replaced one at a time")
    deployment.write({"bucket_noncurrent_version_days": 7})
    deployment.operate("roll", error="the plan has further changes")
    assert "bills every deleted record" not in deployment.apply(bucket_noncurrent_version_days=7)
    rules = boto3.client("s3").get_bucket_lifecycle_configuration(Bucket="orders")["Rules"]
    assert [rule.get("NoncurrentVersionExpiration") for rule in rules] == [None, {"NoncurrentDays": 7}], rules
    deployment.operate("roll")
    deployment.assert_stops(1, 2, 3, 4)
    assert deployment.machines(lambda machine: machine.instance.instance_type) == ["m7i.xlarge"] * 4
    assert deployment.machines(lambda machine: machine.properties["broker.rack"]) == zones
    assert "Every broker is current" in deployment.operate("roll")


def upgrade_provider(deployment):
    step("provider 6 takes over the state, and outdates no broker")
    assert "hashicorp/aws v6." in deployment.use_provider(os.environ["PLUGINS"])
    text = deployment.apply()
    assert " 0 destroyed" in text, text
    assert "Every broker is current" in deployment.operate("roll")
    deployment.assert_stops()


def refuse_mistakes(deployment):
    step("changes that would stop several brokers, or lose a disk")
    deployment.assert_refused("Instance cannot be destroyed", number_of_broker_nodes=3)
    deployment.assert_refused("a broker cannot change its zone", number_of_availability_zones=1)
    deployment.assert_refused("Instance cannot be destroyed", vpc_cidr="10.1.0.0/16")
    deployment.assert_refused("Instance cannot be destroyed", name="other")
    deployment.assert_refused("Error", protect_data_volumes=False)
    deployment.assert_refused("does not have the architecture amd64", broker_node_instance_type="m7g.large")
    deployment.assert_refused("for another architecture", architecture="arm64", broker_node_instance_type="m7g.large")
    deployment.operate("shrink", "2", error="must keep at least 3")
    deployment.operate("restore", "--yes", error="set restore_from_bucket")


def shrink(deployment):
    step("one broker less")
    volumes = deployment.volumes()
    assert deployment.instances.machines[4].volume in deployment.operate("shrink", "3")
    deployment.apply(number_of_broker_nodes=3)
    deployment.assert_stops(4)
    del deployment.instances.machines[4]
    assert deployment.volumes() == volumes


def switch_architecture(deployment):
    step("a switch to arm64, beside a broker that is down")
    url = "https://packages.test/strandline_arm64.deb"
    text = deployment.apply(architecture="arm64", broker_node_instance_type="m7g.large", package_url=url, package_sha256=ARM)
    assert " 0 destroyed" in text, text
    deployment.instances.kill(3)
    deployment.operate("roll")
    deployment.assert_stops(1, 2)
    assert deployment.machines(lambda machine: machine.instance.image_id) == [IMAGES[1]["ami_id"]] * 3


def restore(deployment, load):
    step("a restore on new disks")
    deployment.strandline("tier", "restore-points", "--create")
    deployment.apply(restore_from_bucket=True)
    deployment.operate("restore", "--yes", error="the cluster is alive")
    (WORK / "stale.properties").write_text((WORK / "admin.properties").read_text().replace("${aws-sm:admin}", "stale"))
    deployment.operate("restore", "--yes", "--command-config", "stale.properties", error="the cluster may be alive")
    deployment.instances.kill(1, 2)
    # A voter counts as reachable for two seconds.
    time.sleep(3)
    volumes = deployment.volumes()
    deployment.operate("restore", error="With --yes")
    deployment.operate("restore", "--yes")
    assert len(deployment.volumes()) == len(volumes) + 3
    assert not set(deployment.machines(lambda machine: machine.volume)) & set(volumes)
    deployment.await_brokers()
    topics = ("kafka-topics", "--list", "--bootstrap-server", load.settings["bootstrap.servers"], "--command-config", "admin.properties")
    wait_for("the topic is back", lambda: "load" in run("strandline", *topics).split())
    load.verify()
    deployment.strandline("tier", "restore", "--finish")


def main(cleanup):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    (WORK / "bucket").mkdir()
    instances = Instances(WORK, {OLD: os.environ["OLD_STRANDLINE"], NEW: STRANDLINE, ARM: STRANDLINE})
    cleanup.callback(instances.kill)
    # A provider that does not know its account would take each group with an owner for another account's.
    SecurityGroupRule.referenced_group_info = property(lambda one: {"GroupId": one.source_group["GroupId"]} if one.source_group else None)
    ThreadedMotoServer("127.0.0.1", int(ENDPOINT.rpartition(":")[2]), verbose=False).start()
    deployment = Deployment(instances)
    step("four brokers in two zones, by the last release")
    deployment.use_module(os.environ["OLD_MODULE"])
    deployment.apply()
    deployment.await_brokers()
    load = deployment.start_load()
    cleanup.callback(load.stop)
    for change in (upgrade, upgrade_provider, refuse_mistakes, shrink, switch_architecture):
        change(deployment)
    load.verify()
    restore(deployment, load)
    step("done")


with contextlib.ExitStack() as stack:
    main(stack)
