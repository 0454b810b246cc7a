"""Runs README.md."""

from manual.page import Page

page = Page("README.md", installs_tools=True)
page.elsewhere(r"cargo test --workspace$", ".ci/run")
page.elsewhere(r"cargo dev$", "tests/deploy/fresh-machine", "readme_command 'cargo dev'")
page.elsewhere(r"cargo install --locked", "tests/deploy/install", "cargo install --locked")


@page.check(r"kafka-console-consumer")
def both_records_are_read(terminal, output):
    return {"first", "second"} <= set(output.split())
