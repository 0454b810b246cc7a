"""Runs terraform/README.md. The page is about brokers on AWS, whose address it calls HOST."""

from manual.page import Page


def secured_broker(terminal):
    """A local broker and its client file stand in for the cluster and the administrator's file."""
    terminal.start("strandline dev --secure")
    terminal.wait_for_servers()
    terminal.shell("cp .strandline/client.properties admin.properties")
    (terminal.directory / "server.properties").write_text(f"strandline.authority.secret={'5' * 32}\n")


page = Page("terraform/README.md", secured_broker)
page.expect(r"kafka-", replace={"HOST:9092": "localhost:9092"})
page.elsewhere(r"config/linux/package", "tests/deploy/run")
page.elsewhere(r"cd terraform|terraform (init|apply|destroy)", "tests/deploy/run", "apply_minimal")
page.elsewhere(r"terraform output|cat >admin(?s:.*)aws-sm", "tests/deploy/run", "sasl.jaas.config=PlainLoginModule")
