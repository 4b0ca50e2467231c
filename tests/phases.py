"""Runs the phases of ./test, and keeps their times, failures and skips for the summary."""

import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Sequence

# A Rust test reports its skip with `driftless_tests::skip`, and pytest does with -rs.
SKIP = re.compile(r"(?:skipped:|SKIPPED \[\d+\]) (\S+): (.+)")
FAILURE = re.compile(r"(?:test (\S+) \.\.\. FAILED|FAILED (\S+))")


class Phases:
    def __init__(self) -> None:
        self.begun = time.monotonic()
        self.lines: list[str] = []
        self.has_failed = False
        # The names of what was skipped, by the reason.
        self.skipped: dict[str, list[str]] = defaultdict(list)

    def skip(self, name: str, reason: str) -> None:
        self.skipped[reason].append(name)

    def run(self, name: str, command: Sequence[object], *, in_background: bool = False) -> bool:
        """Returns whether the command succeeded. In the background, its output is printed at its end."""
        begun, held, failures = time.monotonic(), [f"\n== {name}\n"], []
        words = [str(word) for word in command]
        with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace") as process:
            for line in process.stdout or ():
                if skip := SKIP.match(line):
                    self.skip(skip[1], skip[2])
                if failure := FAILURE.match(line):
                    failures.append(f"        {failure[1] or failure[2]}")
                held.append(line)
                if not in_background:
                    print("".join(held), end="", flush=True)
                    held.clear()
        print("".join(held), end="", flush=True)
        passed = process.returncode == 0
        if not passed:
            self.has_failed = True
        self.lines.extend([timed("passed" if passed else "FAILED", name, begun), *failures])
        return passed

    def summarize(self, *, skips_fail: bool) -> bool:
        """Prints the summary, and returns whether the run has passed."""
        print("\n== summary", *self.lines, sep="\n")
        for reason, names in self.skipped.items():
            print(f"Skipped: {reason}", *(f"        {name}" for name in sorted(names)), sep="\n")
        if not self.skipped:
            print("Nothing was skipped.")
        elif skips_fail:
            print("CI is set, so a skip is a failure.")
        passed = not self.has_failed and not (skips_fail and self.skipped)
        print(timed("passed" if passed else "FAILED", "in all (phases overlap)", self.begun))
        return passed


def timed(result: str, name: str, begun: float) -> str:
    return f"{result}  {name:<28}{(time.monotonic() - begun) / 60:6.1f} min"
