"""Runs docs/DEPLOYMENT.md.

Each of the three machines is a directory with its own /etc and /var, and a loopback address. Its bucket is on MinIO.
"""

from processes import KEY

from manual.page import Page
from manual.terminal import PRINTED_HOME

page = Page("docs/DEPLOYMENT.md", is_task_page=True)

MACHINES = "Three machines and a bucket"
NUMBERS = (1, 2, 3)
MINIO = "http://127.0.0.1:9000"
ENDPOINT = {"https://minio.example.com:9000": MINIO}
HOSTS = {f"broker-{n}.example.com": f"127.0.0.1{n}" for n in (*NUMBERS, "$n")}
INSTALL = "install -m 640 strandline-files/* etc/strandline && rm -r strandline-files"


def files_of(number):
    return {path: f"{PRINTED_HOME}/host{number}{path}" for path in ("/etc/strandline", "/var/lib/strandline")}


page.expect(r"strandline cluster status", within=60, exact=r"^\d+ up|voters .*|broker\(s\) .*")


@page.check(r"strandline cluster status")
def the_cluster_is_healthy(terminal, output):
    return " is healthy." in output


@page.before(r"mkdir -m 700 production")
def provide_machines_and_a_bucket(terminal):
    terminal.stop_servers()
    terminal.start_minio("kafka-history")
    terminal.shell("mkdir -p host{1,2,3}/{etc,var/lib}/strandline")


@page.check(r"cat >store.properties <<END")
def the_settings_for_s3_work(terminal, output):
    """The variables stand in for Amazon's address and for the instance role."""
    terminal.shell("{ cat store.properties; echo remote.log.storage.system.enable=true; echo log.dirs=$HOME/s3; } >~/s3.properties")
    variables = f"AWS_ENDPOINT_URL={MINIO} AWS_ACCESS_KEY_ID={KEY[0]} AWS_SECRET_ACCESS_KEY={KEY[1]}"
    return "supports" in terminal.shell(f"{variables} strandline check ~/s3.properties")


page.expect(r"echo 'SECRET_KEY'", replace={"SECRET_KEY": KEY[1]})
# All machines get the same store.properties, so they all read the first one's key.
page.expect(r"cat >store.properties <<'END'", replace={"ACCESS_KEY": KEY[0]} | ENDPOINT | files_of(1))
OWN_ADDRESS = {"://:": "://127.0.0.1$n:", "0.0.0.0": "127.0.0.1$n"}
page.expect(r"for n in 1 2 3; do\n", under=MACHINES, replace=HOSTS | OWN_ADDRESS | files_of("$n"))
page.expect(r"for n in 1 2 3; do scp ", replace={"scp ": "cp ", "broker-$n.example.com:": "~/host$n/"})
page.expect(r"sudo -u strandline strandline check", replace={"sudo -u strandline ": ""} | files_of(1) | ENDPOINT)
page.expect(r"sudo -u strandline strandline check .*histroy", status=1)
page.expect(r"strandline connection add production", replace=HOSTS)
page.expect(r"strandline (cluster status|demo)", under="Checking the result", replace=HOSTS | ENDPOINT)


@page.instead(r"sudo install -m 640 -g strandline strandline-files/\* /etc/strandline && rm -r strandline-files$")
def install_the_files(terminal):
    for number in NUMBERS:
        terminal.shell(f"cd ~/host{number} && {INSTALL}")


@page.instead(r"sudo systemctl enable --now --no-block strandline$")
def start_the_nodes(terminal):
    """tests/deploy/run checks the unit. The client file does not exist yet, so readiness is asked without it."""
    for number in NUMBERS:
        ready = f"curl --silent --fail --insecure --noproxy '*' https://127.0.0.1{number}:9644/readyz"
        terminal.start(f"strandline server {terminal.home}/host{number}/etc/strandline/server.properties", ready)


@page.before(r"sudo -u strandline strandline check .*histroy")
def stop_the_nodes(terminal):
    """A running node's ports would be further findings."""
    terminal.stop_servers()


page.elsewhere(r"config/linux/package", "tests/deploy/run")
page.elsewhere(r"sudo dpkg -i", "tests/deploy/run", "dpkg --install")
page.elsewhere(r"docker build -t strandline:local \.$", "tests/deploy/run", "compose build strandline-1")
page.elsewhere(r"docker run -d .* strandline:local$", "tests/deploy/run", "docker run -d --rm strandline:local")
for arguments in ("up -d --build --wait", "exec strandline-1 strandline tier status", "--profile five up -d --wait", "down -v"):
    page.elsewhere(f"docker compose {arguments}$", "tests/deploy/run", f"compose {arguments}")
# Grafana's image cannot be built without a registry.
page.elsewhere(r"docker compose --profile monitoring up -d$", "tests/deploy/run", "compose --profile monitoring up -d prometheus")
page.elsewhere(r"kubectl create secret", "tests/deploy/release_case.py", 'printed(ROOT / "docs/DEPLOYMENT.md", "Kubernetes")')
page.elsewhere(r"helm install strandline", "tests/deploy/chart_operations.py", 'printed(CHART / "README.md", "Restore")')
