"""Chooses the pages, runs their steps, and counts the results."""

import argparse
import pathlib
import re
import subprocess
import sys
import tempfile
import time
import traceback

from manual import ROOT, Failure, markdown, self_test
from manual.page import load, module_name
from manual.steps import Mismatch, steps
from manual.terminal import Terminal

# Pages that are generated, that are for contributors, or that have a test of their own.
OTHER_PAGES = ["COMMANDS", "ROUTES", "CONFIG", "METRICS", "TESTING", "FIGURES", "CLIENTS"]
READMES = ["README.md", "config/helm/strandline/README.md", "terraform/README.md"]
# A run of all pages with fewer commands has lost some.
MIN_COMMANDS = 100


def all_pages():
    return READMES + [f"docs/{path.name}" for path in sorted(ROOT.glob("docs/*.md")) if path.stem not in OTHER_PAGES]


def modules():
    return {path.stem for path in (ROOT / "tests/compat/manual/pages").glob("*.py")} - {"__init__"}


def describe(error):
    return str(error) if isinstance(error, Failure) else "".join(traceback.format_exception(error))


class Runner:
    def __init__(self, arguments, broker):
        self.arguments = arguments
        self.broker = broker
        self.passed = self.failed = self.elsewhere = 0

    def fail(self, title, reason):
        self.failed += 1
        print(f"FAILED  {title}\n{reason}", flush=True)

    def run_page(self, path):
        began = time.monotonic()
        try:
            text = (ROOT / path).read_text()
            if not markdown.parse(text) and module_name(path) not in modules():
                return
            page = load(path)
            page_steps = steps(page)
            self.check_rules(page)
            with tempfile.TemporaryDirectory(prefix="strandline-manual.") as root:
                self.run_steps(page, page_steps, text, Terminal(pathlib.Path(root).resolve(), self.broker))
        except Exception as error:
            self.fail(path, describe(error))
        print(f"        {path} took {time.monotonic() - began:.0f} s", flush=True)

    def check_rules(self, page):
        commands = page.commands()
        for rule in page.rules:
            if not rule.select(commands):
                self.fail(page.path, f"the rule `{rule.kind}` for {rule.pattern!r} selects no command")
        if page.is_task_page and not any(command.output for command in commands):
            self.fail(page.path, "a task page must show outputs")

    def run_steps(self, page, page_steps, text, terminal):
        updates = []
        try:
            if not page.installs_tools:
                terminal.shell("strandline tools install ~/.cargo/bin")
            if page.prepare:
                page.prepare(terminal)
            for step in page_steps:
                self.run_step(step, terminal, updates)
            terminal.stop_servers()
        finally:
            terminal.close()
            if updates:
                update(page.path, text, updates)

    def run_step(self, step, terminal, updates):
        title = f"{step.page.path}:{step.command.line}: {step.command.text.splitlines()[0]}"
        try:
            step.run(terminal)
        except Exception as error:
            if isinstance(error, Mismatch) and self.arguments.update:
                updates.append((step.command, error.lines))
                print(f"updated {title}", flush=True)
            else:
                self.fail(title, describe(error))
                return
        else:
            if scripts := step.values("elsewhere"):
                self.elsewhere += 1
                print(f"left to {scripts[0].script}: {title}", flush=True)
            else:
                self.passed += 1
                print(f"ok      {title}", flush=True)
        if self.arguments.verbose and step.output:
            print(step.output, flush=True)


def update(path, old_text, updates):
    """Writes new outputs into a page. Its prose may have been edited during the run."""
    text = (ROOT / path).read_text()
    old, new = ([command for command in markdown.parse(version) if command.output] for version in (old_text, text))
    if [command.text for command in old] != [command.text for command in new]:
        raise Failure("the page's commands changed during the run, so it was not updated")
    (ROOT / path).write_text(markdown.with_outputs(text, [(new[old.index(command)].output, lines) for command, lines in updates]))


def compare(path, pattern):
    """For a script that runs a page's command itself: compares standard input with the output on the page."""
    found = [step for step in steps(load(path)) if step.command.output and re.match(pattern, step.command.text)]
    if len(found) != 1:
        raise Failure(f"{len(found)} commands of {path} match {pattern} and have an output")
    found[0].compare(sys.stdin.read())


def main(description):
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pages", nargs="*", metavar="PAGE", help="such as docs/COST.md; the default is all pages")
    parser.add_argument("--update", action="store_true", help="rewrite the output blocks that differ from the run")
    parser.add_argument("--verbose", action="store_true", help="print the output of every command")
    parser.add_argument("--self-test", action="store_true", help="test only the parser, the comparison and the rules")
    parser.add_argument("--compare", nargs=2, metavar=("PAGE", "PATTERN"), help="compare standard input with one command's output")
    arguments = parser.parse_args()
    if arguments.compare:
        try:
            return compare(*arguments.compare)
        except Failure as failure:
            return f"documents: {failure}"
    if unknown := set(arguments.pages) - set(all_pages()):
        return f"documents: not a page of this test: {', '.join(sorted(unknown))}"
    if not arguments.pages and not self_test.passes():
        return "documents: the self-test failed"
    if arguments.self_test:
        return 0
    broker = subprocess.run([ROOT / "tests/harness/binary"], stdout=subprocess.PIPE, text=True, check=False)
    if broker.returncode:
        return broker.returncode
    runner = Runner(arguments, broker.stdout.strip())
    for path in arguments.pages or all_pages():
        runner.run_page(path)
    if not arguments.pages:
        for name in sorted(modules() - set(map(module_name, all_pages()))):
            runner.fail(f"tests/compat/manual/pages/{name}.py", "the module has no page")
    print(f"{runner.elsewhere} commands are left to other suites")
    print(f"documents: {runner.passed} passed, {runner.failed} failed")
    return int(runner.failed > 0 or runner.passed + runner.elsewhere == 0 or (not arguments.pages and runner.passed < MIN_COMMANDS))
