"""Shows that the test of the manual can fail. No broker is needed."""

import pathlib
import tempfile
import unittest

from manual import Failure
from manual.comparison import Comparison
from manual.markdown import parse, with_outputs
from manual.page import Page
from manual.process import screen
from manual.steps import Mismatch, Step
from manual.terminal import Terminal

PAGE = """# Title

## Task

1. Run `strandline cluster status`, not `strandline check`.

       cat >file <<END
       # kept

       END
       echo one \\
         two    # dropped

   ```text
   one two
   ```

10. A wider step.

    Its second paragraph.

        echo three

Properties are no commands:

    log.dirs=/data
"""


class Parsing(unittest.TestCase):
    def test_commands_are_found_in_steps_and_spans(self):
        commands = parse(PAGE)
        texts = ["strandline cluster status", "cat >file <<END\n# kept\n\nEND", "echo one \\\n  two", "echo three"]
        self.assertEqual([command.text for command in commands], texts)
        self.assertEqual([command.output and command.output.lines for command in commands], [None, None, ["one two"], None])
        self.assertEqual((commands[2].headings, commands[2].line), (("Title", "Task"), 11))

    def test_malformed_pages_fail(self):
        output = "```text\nok\n```\n"
        without_command = (output, f"    echo ok\n\nProse.\n\n{output}", f"    a.b=c\n\n{output}")
        for page in (*without_command, "```sh\nls\n```\n", "```\nok\n```\n", "    cat <<END\n", "```\n"):
            with self.subTest(page), self.assertRaises(Failure):
                parse(page)

    def test_an_update_changes_only_the_block(self):
        self.assertEqual(with_outputs(PAGE, [(parse(PAGE)[2].output, ["a", "", "b"])]), PAGE.replace("   one two\n", "   a\n\n   b\n"))


class Comparing(unittest.TestCase):
    def agrees(self, printed, real, **options):
        return Comparison(**options).agrees(printed.splitlines(), real.splitlines())

    def test_values_may_vary(self):
        for printed, real in [
            ("orders-0   765.19 KiB  0 ms", "orders-3 0 B 1 min 5 s"),
            ("cluster q1Sh-9_ISia_zwGINzRvyQ", "cluster -kU3OEVBNTcwNTJENDM2Qg"),
            ("at 2026-01-02T03:04:05Z: 1 segment, $<0.01", "at 2027-11-12T13:14:15.678Z: 20 segments, $3.50"),
            ("a\n…\nd", "a\nb\n\nc\nd"),
            ("a\n…\nd", "a\nd"),
        ]:
            self.assertTrue(self.agrees(printed, real), printed)

    def test_a_wrong_word_or_line_fails(self):
        for printed, real in [
            ("3 brokers, healthy", "3 brokers, degraded"),
            ("node1.properties", "node2.properties"),
            ("lag 3 s", "lag 3 B"),
            ("54 partitions, 0 under-replicated", "54 partitions, 9 under-replicated"),
            ("Isr: 1,2,3", "Isr: 1,2"),
            ("a", "a\nb"),
            ("a\nb", "a"),
            ("a\nb", "b\na"),
            ("a\n…\nd", "a\nd\ne"),
            ("…", "a"),
        ]:
            self.assertFalse(self.agrees(printed, real), printed)

    def test_a_page_can_tighten_and_loosen_the_comparison(self):
        self.assertTrue(self.agrees("50 records in 3 s", "50 records in 4 s", exact=r"\d+ records"))
        self.assertFalse(self.agrees("50 records in 3 s", "49 records in 3 s", exact=r"\d+ records"))
        self.assertFalse(self.agrees("50 rows", "50 rows", exact=r"\d+ records"))
        self.assertTrue(self.agrees("1 leader", "1 follower", varies="leader|follower"))
        self.assertTrue(self.agrees("a\nb", "b\na", is_unordered=True))
        self.assertFalse(self.agrees("a\na", "b\na", is_unordered=True))

    def test_an_update_keeps_omissions(self):
        updated = Comparison().updated(["head", "…", "state: healthy"], ["head", "x", "y", "state: unhealthy"])
        self.assertEqual(updated, ["head", "…", "state: unhealthy"])

    def test_the_screen_has_the_last_state_of_a_line(self):
        self.assertEqual(screen("waiting 10\r\x1b[Kdone\r\n\x1b[1mbold\x1b[0m\r\n"), "done\nbold")


class Running(unittest.TestCase):
    def run_page(self, text, add_rules=lambda page: None):
        page = Page("docs/NONE.md")
        add_rules(page)
        commands = parse(text)
        with tempfile.TemporaryDirectory() as root:
            terminal = Terminal(pathlib.Path(root).resolve(), "/bin/false")
            for command in commands:
                Step(page, commands, command).run(terminal)

    def test_both_streams_are_a_terminal(self):
        self.run_page("    export A=b\n    echo $A ~; test -t 1; test -t 2; echo c >&2\n\n```text\nb /home/demo\nc\n```\n")

    def test_a_command_may_close_its_streams_before_it_exits(self):
        self.run_page("    echo a; exec <&- >&- 2>&-; sleep 0.2\n")

    def test_a_wrong_word_fails(self):
        with self.assertRaisesRegex(Mismatch, r"- healthy\n\+ degraded"):
            self.run_page("    echo degraded\n\n```text\nhealthy\n```\n")

    def test_the_status_must_be_the_expected_one(self):
        self.run_page("    false\n", lambda page: page.expect("false", status=1))
        with self.assertRaisesRegex(Failure, "status 0"):
            self.run_page("    true\n", lambda page: page.expect("true", status=1))

    def test_an_unknown_program_and_a_failed_check_fail(self):
        with self.assertRaisesRegex(Failure, "no rule"):
            self.run_page("    true\n")
        with self.assertRaisesRegex(Failure, "wrong result"):
            self.run_page("    echo a\n", lambda page: page.check("echo")(lambda _, output: output == "b"))

    def test_no_rule_allows_a_change_of_the_host(self):
        with self.assertRaisesRegex(Failure, "would change the host"):
            self.run_page("    false && sudo true\n", lambda page: page.expect("false", status=1))

    def test_an_output_that_nobody_compares_fails(self):
        with self.assertRaisesRegex(Failure, "does not call"):
            self.run_page("    cargo test\n\n```text\nok\n```\n", lambda page: page.elsewhere("cargo", ".ci/run"))


def passes():
    cases = [unittest.defaultTestLoader.loadTestsFromTestCase(case) for case in (Parsing, Comparing, Running)]
    return unittest.TextTestRunner().run(unittest.TestSuite(cases)).wasSuccessful()
