"""The rules with which a module of `pages` says how its page is run.

A rule selects commands by a pattern that matches their start. `under` also asks for a heading above the command, at any level, and
`nth` selects one of the commands that remain, counted from 1. A rule that selects no command fails the page.
"""

import dataclasses
import importlib
import re

from manual import ROOT, Failure
from manual.markdown import parse


@dataclasses.dataclass(frozen=True)
class Options:
    """The keywords of `Page.expect`."""

    # The exit status, or a tuple of statuses. A server that is meant to fail runs in the foreground.
    status: int | tuple[int, ...] = 0
    # The command is repeated for this many seconds, until its status, output and checks are right.
    within: float = 0
    timeout: float = 200
    # Patterns for the parts of the output that must be equal with their numbers, and for those that may differ.
    exact: str | None = None
    varies: str | None = None
    is_unordered: bool = False
    # The text that the reader types before Ctrl+D.
    typed: str = ""
    # The reader presses Ctrl+C once the output matches this pattern.
    interrupt_at: str | None = None
    # The command runs in another terminal, as a server does. `ready` succeeds once the next command may start.
    is_background: bool = False
    ready: str | None = None
    # Placeholders of the page, and their values in the test. The output gets the placeholders back.
    replace: dict[str, str] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass(frozen=True)
class Elsewhere:
    script: str
    words: str | None


@dataclasses.dataclass(frozen=True)
class Rule:
    kind: str
    value: object
    pattern: str
    under: str | None = None
    nth: int | None = None

    def select(self, commands):
        found = [c for c in commands if re.match(self.pattern, c.text) and (self.under is None or self.under in c.headings)]
        if self.kind == "mention":
            found = [command for command in found if command.is_span]
        return found[self.nth - 1 : self.nth] if self.nth else found


class Page:
    def __init__(self, path, prepare=None, *, is_task_page=False, installs_tools=False):
        """`prepare(terminal)` starts the servers that the text presupposes. A task page must show outputs."""
        self.path = path
        self.prepare = prepare
        self.is_task_page = is_task_page
        self.installs_tools = installs_tools
        self.rules = []

    def commands(self):
        return parse((ROOT / self.path).read_text())

    def expect(self, pattern, *, under=None, nth=None, **options):
        """Sets `Options`, of which a later rule's win. Also allows a program that `steps.RUNNABLE` does not list."""
        Options(**options)
        self.rules.append(Rule("expect", options, pattern, under, nth))

    def elsewhere(self, pattern, script, words=None, **where):
        """Another script runs the command, and must contain `words`. The default is the command itself."""
        self.rules.append(Rule("elsewhere", Elsewhere(script, words), pattern, **where))

    def mention(self, pattern, **where):
        """A code span only names a command. An indented command is never a mention."""
        self.rules.append(Rule("mention", None, pattern, **where))

    def decorator(self, kind, pattern, where):
        def register(function):
            self.rules.append(Rule(kind, function, pattern, **where))
            return function

        return register

    def before(self, pattern, **where):
        """Decorates `function(terminal)`: a step that the page gives in words before the command."""
        return self.decorator("before", pattern, where)

    def after(self, pattern, **where):
        return self.decorator("after", pattern, where)

    def instead(self, pattern, **where):
        """Decorates `function(terminal)`, which stands in for a command such as `systemctl restart`. The page shows no output."""
        return self.decorator("instead", pattern, where)

    def check(self, pattern, **where):
        """Decorates `function(terminal, output)`, which returns whether the command had the right result."""
        return self.decorator("check", pattern, where)


def module_name(path):
    """docs/DISASTER-RECOVERY.md has the module disaster_recovery, and terraform/README.md has terraform_readme."""
    return re.sub(r"\W", "_", path.removeprefix("docs/").removesuffix(".md")).lower()


def load(path):
    name = module_name(path)
    if not (ROOT / f"tests/compat/manual/pages/{name}.py").exists():
        raise Failure(f"the page has commands, so it needs tests/compat/manual/pages/{name}.py")
    return importlib.import_module(f"manual.pages.{name}").page
