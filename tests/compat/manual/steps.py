"""Runs one command of a page under that page's rules, and judges the result."""

import re
import signal
import time

from manual import ROOT, Failure
from manual.comparison import Comparison
from manual.markdown import TOOL
from manual.page import Options, load
from manual.terminal import wait_for

# Commands that run without a rule. Any other command fails, so that a new one is neither forgotten nor run on the host by mistake.
RUNNABLE = rf"((printf|seq|echo) [^|]*\| )?({TOOL})|(mkdir|mv|cp|chmod|cat|echo|printf|sed|grep|ls|for) "
# No rule lets these run, because they act outside the page's directory.
LEAVES_DIRECTORY = r"(^|[;&|] *|\bdo )(sudo|ssh|scp|systemctl) "
CHANGES_SHELL = r"(cd|export|unset|umask) |[A-Z_]+=(\$\(.*\)|\S*)$"


class Mismatch(Failure):
    """Only the output is wrong. `lines` would be right."""

    def __init__(self, report, lines):
        super().__init__(report)
        self.lines = lines


class Step:
    def __init__(self, page, commands, command):
        self.page = page
        self.command = command
        self.rules = [rule for rule in page.rules if any(command is selected for selected in rule.select(commands))]
        self.options = Options(**{key: value for options in self.values("expect") for key, value in options.items()})
        self.comparison = Comparison(self.options.exact, self.options.varies, self.options.is_unordered)
        self.text = command.text
        for placeholder, value in self.options.replace.items():
            self.text = self.text.replace(placeholder, value)
        # The output of the last attempt.
        self.output = ""

    def values(self, kind):
        return [rule.value for rule in self.rules if rule.kind == kind]

    def run(self, terminal):
        if elsewhere := self.values("elsewhere"):
            self.check_script(elsewhere[0])
            return
        is_server = re.match(r"strandline (dev|server)\b", self.text) and " -- " not in self.text and self.options.status == 0
        if not is_server:
            terminal.wait_for_servers()
        for function in self.values("before"):
            function(terminal)
        try:
            if stand_ins := self.values("instead"):
                stand_ins[0](terminal)
                self.reject_output("a stand-in")
            elif re.match(CHANGES_SHELL, self.text):
                terminal.change_shell(self.text)
                self.reject_output("a change of the shell")
            elif re.search(LEAVES_DIRECTORY, self.text, re.M):
                raise Failure("this command would change the host or another machine; give it a stand-in")
            elif not re.match(RUNNABLE, self.text) and not self.values("expect"):
                raise Failure("no rule says how to run this command: see tests/compat/manual/page.py")
            elif is_server or self.options.is_background:
                self.start(terminal)
            else:
                self.repeat(lambda: self.attempt(terminal), self.options.within)
        finally:
            for function in self.values("after"):
                function(terminal)

    def reject_output(self, what):
        if self.command.output:
            raise Failure(f"the page shows an output, but {what} produces none")

    def check_script(self, elsewhere):
        path = ROOT / elsewhere.script
        script = path.read_text() if path.exists() else ""
        if (words := elsewhere.words or self.text) not in script:
            raise Failure(f"{elsewhere.script} does not run {words}")
        if self.command.output and not re.search(rf"--compare\W+{re.escape(self.page.path)}", script):
            raise Failure(f"the page shows an output, but {elsewhere.script} does not call `documents --compare {self.page.path}`")

    def repeat(self, attempt, seconds):
        deadline = time.monotonic() + seconds
        while True:
            try:
                return attempt()
            except Failure as failure:
                # An empty block waits to be filled, and never agrees.
                if time.monotonic() > deadline or (isinstance(failure, Mismatch) and not self.command.output.lines):
                    raise
            time.sleep(1)

    def start(self, terminal):
        process = terminal.start(self.text, self.options.ready)
        if self.command.output or self.values("check"):
            terminal.wait_for_servers()
            self.repeat(lambda: self.judge(terminal, process), self.options.within or 10)

    def attempt(self, terminal):
        options = self.options
        process = terminal.launch(self.text, options.typed)
        statuses = options.status if isinstance(options.status, tuple) else (options.status,)
        try:
            if options.interrupt_at:
                wait_for(options.interrupt_at, lambda: not process.is_running() or re.search(options.interrupt_at, process.text()))
                process.send(signal.SIGINT)
                statuses += (-signal.SIGINT, 128 + signal.SIGINT)
            status = process.wait(options.timeout)
        finally:
            process.kill()
        if status not in statuses:
            raise Failure(f"status {status}:\n{terminal.as_printed(process)[-3000:]}")
        self.judge(terminal, process)

    def judge(self, terminal, process):
        self.output = terminal.as_printed(process)
        for placeholder, value in self.options.replace.items():
            self.output = self.output.replace(value, placeholder) if value else self.output
        for check in self.values("check"):
            if not check(terminal, self.output):
                raise Failure(f"wrong result ({check.__name__}):\n{self.output[-3000:]}")
        self.compare(self.output)

    def compare(self, text):
        printed, real = self.command.output, text.splitlines()
        if printed and not real:
            raise Failure("the page shows an output, but the command printed nothing")
        if printed and not self.comparison.agrees(printed.lines, real):
            raise Mismatch(self.comparison.report(printed.lines, real, printed.indent), self.comparison.updated(printed.lines, real))


def steps(page):
    commands = page.commands()
    return [step for command in commands if not (step := Step(page, commands, command)).values("mention")]


def follow(terminal, path, heading):
    """Runs a section of another page as a set-up. That page's own run compares the outputs."""
    section = [step for step in steps(load(path)) if heading in step.command.headings and not step.command.is_span]
    if not section:
        raise Failure(f"{path} has no commands under {heading}")
    for step in section:
        step.command.output = None
        try:
            step.run(terminal)
        except Failure as failure:
            raise Failure(f"{path}:{step.command.line}: {failure}") from None
    terminal.wait_for_servers()
