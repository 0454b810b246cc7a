"""Runs docs/DEPLOYMENT.md."""

from manual.page import Page

page = Page("docs/DEPLOYMENT.md", is_task_page=True)
page.expect(r"strandline cluster status", within=60)
page.elsewhere(r"docker compose", "tests/deploy/run", "compose")
page.elsewhere(r"docker build -t strandline:local \.$", "tests/deploy/run", "compose build strandline-1")
page.elsewhere(r"docker run -d .* strandline:local$", "tests/deploy/run", "docker run -d --rm strandline:local")
page.elsewhere(r"helm install strandline|kubectl create secret", "tests/deploy/chart_operations.py", "def printed(")
page.elsewhere(r"config/linux/package", "tests/deploy/run")
page.elsewhere(r"sudo dpkg -i", "tests/deploy/run", "dpkg --install")
page.elsewhere(r"sudoedit |sudo -u strandline strandline check", "tests/deploy/run", "strandline check")
page.elsewhere(r"sudo systemctl enable", "tests/deploy/run", "systemd-analyze verify")
