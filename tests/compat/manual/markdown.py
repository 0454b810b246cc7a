"""Finds the commands of a page and their outputs.

A command is a line of an indented block, also in a list item, or a code span that starts with a known program. A fenced `text`
block directly after an indented block is the output of that block's last command.
"""

import dataclasses
import re
import textwrap

from manual import Failure

TOOL = r"kafka-[a-z-]+(\.sh)? |strandline [a-z-]"
# A code span that starts like this is a command.
PROGRAMS = rf"{TOOL}|[A-Z_]+=\S+ [a-z]|target/release/|docker |systemctl |config/linux/\S+ |cargo |sudo|terraform |connect-|cd |for "
PROGRAMS += "|helm |kubectl "
# Names of commands in running text. A Kafka tool without a server's address is one.
NAMES = r"strandline (check|server|migrate groups)$|terraform (plan|test)$|kafka-(?!.*--bootstrap-)"


@dataclasses.dataclass
class Output:
    lines: list[str]
    # The index of the opening fence among the page's lines, and the fence's indentation.
    fence: int
    indent: int


@dataclasses.dataclass
class Command:
    text: str
    # The headings above the command, from the page's title downward.
    headings: tuple[str, ...]
    line: int
    is_span: bool = False
    output: Output | None = None


def indentation(line):
    return len(line) - len(line.lstrip(" "))


def block_commands(lines):
    """The index and text of each command of an indented block. A loop, a here-document or a continued line is one command."""
    if all(re.match(r"[a-z][\w.-]*=|#|$", line) for line in lines):
        return  # Properties.
    command, closers = [], []
    for index, line in enumerate(lines):
        is_in_document = closers[-1:] == ["END"]
        if not is_in_document:
            line = re.sub(r"(^|\s+)#( .*)?$", "", line)
        command.append(line)
        if closers and line == closers[-1]:
            closers.pop()
        elif not is_in_document and line.startswith("for ") and line.endswith("do"):
            closers.append("done")
        elif not is_in_document and re.search(r"<<'?END'?$", line):
            closers.append("END")
        if not closers and not line.endswith("\\"):
            if line:
                yield index + 1 - len(command), "\n".join(command)
            command = []
    if command:
        raise Failure(f"the block does not end: {command[0]}")


def span_commands(paragraph):
    spans = (" ".join(span.split()) for span in re.findall(r"`([^`]+)`", paragraph))
    return [span for span in spans if re.match(PROGRAMS, span) and " " in span and not re.match(NAMES, span)]


class Parser:
    """Each `read_` method takes the index of a block's first line, and returns the index after the block."""

    def __init__(self, text):
        self.lines = text.splitlines()
        self.commands = []
        self.headings = ()
        # The indentation of the current list item's text.
        self.margin = 0
        # The command that an output block would belong to.
        self.previous = None

    def end(self, start, is_inside):
        return next((index for index in range(start + 1, len(self.lines)) if not is_inside(self.lines[index])), len(self.lines))

    def read_fence(self, start):
        end = self.end(start, lambda line: line.strip() != "```")
        if end == len(self.lines):
            raise Failure(f"line {start + 1}: the fenced block does not end")
        language = self.lines[start].strip("` ")
        indent = indentation(self.lines[start])
        lines = [line[min(indent, indentation(line)) :] for line in self.lines[start + 1 : end]]
        if language == "text":
            if not self.previous:
                raise Failure(f"line {start + 1}: no command has produced this output; put it directly after an indented command")
            self.previous.output = Output(lines, start, indent)
        elif not language:
            raise Failure(f"line {start + 1}: name the block's language; only a `text` block is compared as an output")
        elif language in ("sh", "bash", "shell", "console") or any(re.match(rf"\W*({TOOL})", line) for line in lines):
            raise Failure(f"line {start + 1}: fenced blocks are for output; indent commands")
        self.previous = None
        return end + 1

    def read_code(self, start):
        end = self.end(start, lambda line: not line.strip() or (indentation(line) >= self.margin + 4 and "```" not in line))
        lines = textwrap.dedent("\n".join(self.lines[start:end])).splitlines()
        found = [Command(text, self.headings, start + index + 1) for index, text in block_commands(lines)]
        self.commands += found
        self.previous = found[-1] if found else None
        return end

    def read_prose(self, start):
        end = self.end(start, lambda line: line.strip() and not line.lstrip().startswith("```"))
        if heading := re.match(r"(#+) (.*)", self.lines[start]):
            self.headings = (*self.headings[: len(heading[1]) - 1], heading[2])
        for line in self.lines[start:end]:
            if item := re.match(r" *(\d+\.|[*-]) ", line):
                self.margin = item.end()
        spans = span_commands("\n".join(self.lines[start:end]))
        self.commands += [Command(span, self.headings, start + 1, is_span=True) for span in spans]
        self.previous = None
        return end


def parse(text):
    """The commands of a page, in order."""
    parser = Parser(text)
    index = 0
    while index < len(parser.lines):
        line = parser.lines[index]
        if not line.strip():
            index += 1
            continue
        if indentation(line) < parser.margin:
            parser.margin = 0
        if line.lstrip().startswith("```"):
            index = parser.read_fence(index)
        elif indentation(line) >= parser.margin + 4:
            index = parser.read_code(index)
        else:
            index = parser.read_prose(index)
    return parser.commands


def with_outputs(text, replacements):
    """The page with other lines in some output blocks. `replacements` has pairs of an `Output` and its new lines."""
    lines = text.splitlines()
    for output, new in sorted(replacements, key=lambda pair: -pair[0].fence):
        lines[output.fence + 1 : output.fence + 1 + len(output.lines)] = [(" " * output.indent + line).rstrip() for line in new]
    return "\n".join(lines) + "\n"
