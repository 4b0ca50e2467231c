"""Runs the checks that take too long for ./test, with a release build, and records their results."""

import argparse
import contextlib
import math
import multiprocessing
import os
import shutil
import signal
import subprocess
import sys
import textwrap
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import long_record as record
from builds import RELEASE_BUILD, use_programs
from findings import Findings, Stale, figures_and_failures
from long_needs import REMEDIES, is_met
from long_parts import MAX_MINUTES, PARTS, RELEASE_PARTS, USUAL_PARTS, Part
from long_record import Result, group_of, verdict
from manual_figures import claims, contradictions
from needs import PYTHON, ROOT, TARGET, use_network_tools

OPEN_VERDICTS = {
    "failed": "have failed",
    "stale": "are stale, and `./test long --retrain PART` trains one again",
    "not run": "have not run",
}
# Training takes up to this many minutes for a part whose stored runs are all stale.
RETRAINING_MINUTES = 120


def isolated(check: Callable[[], Findings], folder: Path, deadline: float) -> Findings:
    """Runs a check in a process group of its own, which ends with it. Raises TimeoutError at the deadline."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)

    def work() -> None:
        os.setsid()
        os.chdir(folder)
        try:
            for finding in check():
                sender.send(finding)
        except Exception as error:
            traceback.print_exc()
            sender.send(f"{type(error).__name__}: {error}")
        sys.stdout.flush()
        sender.send(None)

    process = context.Process(target=work)
    process.start()
    sender.close()
    try:
        while receiver.poll(None if deadline == math.inf else max(0, deadline - time.monotonic())):
            if (finding := receiver.recv()) is None:
                return
            yield finding
        raise TimeoutError
    except EOFError:
        yield "its process died"
    finally:
        assert process.pid
        process.kill()
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
        process.join()


def run_part(part: Part, folder: Path, commit: str, end: float) -> Result | None:
    """There is no result if the whole run's time ends first. The part's minutes and its timeout leave out its build."""

    def build() -> Findings:
        part.build()
        yield from ()

    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    try:
        found = list(isolated(build, folder, end))
        begun = time.monotonic()
        if not found:
            found.extend(isolated(part.check, folder, min(end, begun + 60 * part.timeout)))
    except TimeoutError:
        if time.monotonic() >= end:
            return None
        found.append(f"it timed out after {part.timeout:g} minutes")
    figures, failures = figures_and_failures(found)
    date, minutes = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"), round((time.monotonic() - begun) / 60, 2)
    failures = [failure.replace(f"{ROOT}/", "") for failure in failures]
    return Result(commit, date, minutes, figures, failures, any(isinstance(one, Stale) for one in found))


def run_parts(
    parts: dict[str, Part], earlier: dict[str, Result], folder: Path, commit: str, minutes: float
) -> Iterator[tuple[str, Result]]:
    """Runs the parts in their order, except for those that are known to take longer than the time that is left."""
    end = time.monotonic() + 60 * minutes
    for name, part in parts.items():
        if time.monotonic() + 60 * (earlier[name].minutes if name in earlier else part.minutes) < end:
            print(f"\n== {name}: {part.about}", flush=True)
            if result := run_part(part, folder / name, commit, end):
                is_kept = result.is_stale and name in earlier
                yield name, replace(result, figures=earlier[name].figures) if is_kept else result
            else:
                print(f"\nThe time is up, so {name} was stopped without a result.")


def current_commit() -> str:
    def git(*words: str) -> str:
        return subprocess.check_output(["git", *words], cwd=ROOT, text=True).strip()

    changes = git("status", "--porcelain", "--", ":!docs", ":!*.md", f":!{record.RECORD.relative_to(ROOT)}")
    return git("rev-parse", "--short=8", "HEAD") + ("-dirty" if changes else "")


def line_of(name: str, result: Result | None) -> str:
    details = f"{result.minutes:5.1f} min  {result.commit}  {result.date[:10]}" if result else ""
    return f"{verdict(result):<9}{name:<40}{details}".rstrip()


def indented(text: str) -> str:
    return textwrap.indent(textwrap.fill(text, 110, break_on_hyphens=False), " " * 9)


def summarize(finished: dict[str, Result]) -> bool:
    """Prints the results, and returns whether all parts passed and agree with the manual."""
    print("\n== summary")
    has_passed = True
    for name, result in finished.items():
        problems = result.failures or list(contradictions(claims(), name, result.figures))
        has_passed &= not problems
        print(line_of(name, result), *map(indented, problems), sep="\n")
        if result.minutes > MAX_MINUTES and not (PARTS[name].minutes or PARTS[name].retrain):
            print(indented(f"Split this part, since it took more than {MAX_MINUTES} minutes."))
    recorded = record.read()
    for wanted, words in OPEN_VERDICTS.items():
        if names := [name for name in PARTS if verdict(recorded.get(name)) == wanted]:
            print(f"{len(names)} of {len(PARTS)} parts {words}:", indented(", ".join(names)), sep="\n")
    minutes = sum(recorded[name].minutes for name in USUAL_PARTS if name in recorded)
    print(f"Without those for a release, the parts took {minutes:.0f} minutes when they last ran.")
    return has_passed


def named(word: str) -> list[str]:
    if names := [word] if word in PARTS else [name for name in PARTS if group_of(name) == word]:
        return names
    raise argparse.ArgumentTypeError(f"unknown part {word}: `./test long --list` has all")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./test long", description=__doc__)
    about = "`links` stands for all `links/...` [default: all but those for a release]"
    parser.add_argument("parts", nargs="*", type=named, metavar="PART", help=about)
    parser.add_argument("--release", action="store_true", help="also run the slow parts that only a release needs")
    parser.add_argument("--retrain", action="store_true", help="train stale runs again, instead of reporting them")
    parser.add_argument("--skip", nargs="+", type=named, default=[], metavar="PART", help="leave these parts out")
    parser.add_argument(
        "--minutes", type=float, default=math.inf, metavar="N", help="stop this long after the release build"
    )
    parser.add_argument("--list", action="store_true", help="print the parts with their results, bounds and needs")
    args = parser.parse_args()
    if not args.minutes > 0:
        parser.error("--minutes must be above 0")
    return args


def main() -> None:
    args, earlier = arguments(), record.read()
    groups = [*(args.parts or [PARTS if args.list else USUAL_PARTS]), RELEASE_PARTS if args.release else []]
    names = [name for name in PARTS if any(name in it for it in groups) and not any(name in it for it in args.skip)]
    if args.list:
        for name in names:
            needs = ", ".join(PARTS[name].needs.split())
            notes = (needs and f" It needs {needs}.") + " It runs before a release." * (name in RELEASE_PARTS)
            print(line_of(name, earlier.get(name)), indented(PARTS[name].about + notes), sep="\n")
        return
    use_network_tools()
    missing = {
        need: [name for name in names if need in PARTS[name].needs.split()] for need in REMEDIES if not is_met(need)
    }
    unmet = {name for group in missing.values() for name in group}
    parts = {name: PARTS[name] for name in record.most_urgent_first(names, earlier) if name not in unmet}
    for name, part in parts.items():
        if args.retrain and part.retrain:
            parts[name] = replace(part, check=part.retrain, minutes=RETRAINING_MINUTES)

    commit, finished = current_commit(), {}
    if parts and subprocess.run(RELEASE_BUILD, cwd=ROOT).returncode:
        sys.exit("test: the release build failed")
    use_programs(TARGET / "release", PYTHON)
    os.environ["PYTHONPATH"] = os.pathsep.join(str(ROOT / folder) for folder in ("python", "python/examples"))
    try:
        for name, result in run_parts(parts, earlier, TARGET / "long", commit, args.minutes):
            finished[name] = result
            record.write(PARTS, record.read() | {name: result})
    finally:
        has_passed = summarize(finished)
        for need in filter(missing.get, missing):
            print(f"Skipped without {need} ({REMEDIES[need]}):", indented(", ".join(missing[need])), sep="\n")
    # Only a run with a time limit may leave parts out.
    sys.exit(0 if has_passed and finished and (args.minutes < math.inf or not unmet) else 1)


if __name__ == "__main__":
    # These signals do not reach a part's process group, so they must unwind the stack.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    main()
