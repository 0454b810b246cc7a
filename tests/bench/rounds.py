"""The method of a comparison: warm-up until the figures agree, alternating rounds, and a table of medians with ranges."""

import pathlib
import statistics
import sys
import time

ROUNDS = 3
AGREEMENT = 1.1
# Three short rounds can agree while a JVM is still compiling.
LEAST_WARM_UP_SECONDS, MOST_WARM_UP_SECONDS = 20, 45
MOST_STEAL = 0.1
MOST_ATTEMPTS = 3


def cpu_ticks():
    """The machine's user, nice, system, idle, iowait, irq, softirq and steal time."""
    return list(map(int, pathlib.Path("/proc/stat").read_text().split("\n")[0].split()[1:9]))


class Steal:
    """The share of the CPU time that a hypervisor gives to other guests, from now on."""

    def __init__(self):
        self.began = cpu_ticks()

    def share(self):
        spent = [now - was for now, was in zip(cpu_ticks(), self.began, strict=True)]
        return spent[-1] / max(1, sum(spent))

    def report(self):
        return f"steal time: {self.share():.1%}"


def agree(rounds, names):
    """Whether the last three rounds agree within 10 % in each named figure."""
    last = [[figures[name] for figures in rounds[-3:]] for name in names]
    return len(rounds) >= 3 and all(max(values) <= AGREEMENT * min(values) for values in last)


def spread(values):
    """The median, and the range of several values."""
    digits = "{:.0f}" if statistics.median(values) >= 100 else "{:.2f}"
    median, low, high = (digits.format(f(values)) for f in (statistics.median, min, max))
    return f"{median} ({low}–{high})" if len(values) > 1 else median


class Report:
    """Runs rounds, and prints the rows of a Markdown table. The figures of each round go to standard error."""

    def __init__(self):
        self.remarks, self.targets, self.met = [], 0, 0

    def run(self, name, step):
        """One round. It is repeated if the hypervisor took more than a tenth of the CPU time."""
        for _ in range(MOST_ATTEMPTS):
            steal = Steal()
            figures = step()
            stolen = steal.share()
            listed = ", ".join(f"{figure} {value:.3f}" for figure, value in figures.items())
            print(f"  {name}: {listed}; {steal.report()}", file=sys.stderr, flush=True)
            if stolen <= MOST_STEAL:
                return figures
        self.remarks.append(f"{name}: {stolen:.0%} steal time in the last of {MOST_ATTEMPTS} attempts.")
        return figures

    def warm_up(self, name, step, figures):
        """Repeats a step until three successive rounds agree in `figures`."""
        rounds, began = [], time.monotonic()
        while not agree(rounds, figures) or time.monotonic() - began < LEAST_WARM_UP_SECONDS:
            if len(rounds) >= 2 * ROUNDS and time.monotonic() - began > MOST_WARM_UP_SECONDS:
                self.remarks.append(f"{name}: no three of {len(rounds)} warm-up rounds agreed within 10 %.")
                return
            rounds.append(self.run(f"{name}, warm-up", step))

    def alternate(self, name, steps):
        """The rounds of each contestant. The order is reversed after each round, because a machine drifts."""
        found = {contestant: [] for contestant in steps}
        for number in range(ROUNDS):
            for contestant in reversed(steps) if number % 2 else steps:
                found[contestant].append(self.run(f"{name}, {contestant}", steps[contestant]))
        return found

    @staticmethod
    def heading(title):
        print(f"\n### {title}\n\n| measure | Strandline | Kafka | as shipped | neither flushes | both flush | target |\n{'|---' * 7}|")

    def row(self, name, ours, kafkas=(), columns=(), target=None):
        """`columns`: up to three lists of ratios. `target`: "≥" or "≤" and a limit for the first of them, or else for `ours`."""
        cells = [spread(values) if values else "" for values in (ours, kafkas, *columns, *[()] * (3 - len(columns)))]
        verdict = ""
        if target:
            (sign, limit), figure = target, statistics.median(columns[0] if columns else ours)
            is_met = figure >= limit if sign == "≥" else figure <= limit
            self.targets, self.met = self.targets + 1, self.met + is_met
            verdict = f"{sign} {limit:g}: {'met' if is_met else 'missed'}"
        print("| " + " | ".join([name, *cells, verdict]) + " |", flush=True)

    def finish(self):
        print("", *self.remarks, f"{self.met} of {self.targets} targets are met.", sep="\n")
