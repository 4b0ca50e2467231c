"""Runs real nodes through a seeded draw of everyday mishaps. The exit code is 1 if any seed has a complaint."""

import argparse
import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import needs

from .node import Object
from .plan import HOUR, Plan, draw_hour, draw_plan
from .run import run

# Nothing that a seed starts can reach another machine, or outlive this program.
# In a session of its own, it gets a fair share of a loaded machine.
ISOLATED = "setsid setpriv --pdeathsig=KILL unshare --net --mount --pid --fork --kill-child --mount-proc"


def numbers(text: str) -> list[int]:
    """Reads a list such as 3,10:20, in which the end of a range is excluded."""
    ranges = (word.partition(":") for word in text.split(",") if word)
    return sorted({number for first, _, end in ranges for number in range(int(first), int(end or int(first) + 1))})


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./test mishaps", description=__doc__)
    parser.add_argument("seeds", type=numbers, help="such as 7, or 3,5, or 0:18 for one of each kind of session")
    parser.add_argument("--jobs", type=int, default=8, help="seeds at a time [default: 8]")
    parser.add_argument("--hour", action="store_true", help="run for an hour, and watch memory, descriptors and disk")
    parser.add_argument("--seconds", type=int, help="the time within which mishaps begin [default: 45]")
    parser.add_argument("--plan", action="store_true", help="only print what the seeds draw")
    parser.add_argument("--only", type=numbers, help="keep only the mishaps with these numbers in the plan")
    parser.add_argument("--out", type=Path, default=needs.TARGET / "mishaps", help="its folders seed-N are replaced")
    parser.add_argument("--inside", type=int, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.seconds is None:
        args.seconds = HOUR if args.hour else 45
    if min(len(args.seeds), args.jobs, args.seconds) < 1:
        parser.error("give at least one seed, one job and one second")
    return args


def plan_of(args: argparse.Namespace, seed: int) -> Plan:
    plan = (draw_hour if args.hour else draw_plan)(seed, args.seconds)
    kept = (mishap for number, mishap in enumerate(plan.mishaps) if args.only is None or number in args.only)
    return replace(plan, mishaps=tuple(kept))


def run_inside(args: argparse.Namespace) -> None:
    """As the first process of its namespace, it takes all others with it when it exits, and so waits for none."""
    try:
        asyncio.new_event_loop().run_until_complete(run(plan_of(args, args.inside), args.inside, args.seconds))
    except Exception:
        traceback.print_exc()
    os._exit(0)


def run_isolated(args: argparse.Namespace, seed: int) -> Object:
    folder, plan = (args.out / f"seed-{seed}").resolve(), plan_of(args, seed)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    packages = os.pathsep.join(str(needs.ROOT / name) for name in ("tests", "python"))
    # The path of a socket must be short.
    environment = os.environ | {"HOME": str(folder), "TMPDIR": "/proc/1/cwd", "PYTHONPATH": packages}
    environment.pop("DRIFTLESS_NO_UPNP", None)
    command = [*needs.user_namespace(), *ISOLATED.split(), sys.executable, "-m", "mishaps"]
    command += [*sys.argv[1:], f"--inside={seed}"]
    with open(folder / "story", "w") as story:
        subprocess.run(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, stdout=story, stderr=story)
    result: Object = {"seed": seed, "kind": plan.kind_name, "layout": plan.layout, "mishaps": len(plan.mishaps)}
    try:
        result |= json.loads((folder / "result.json").read_text())
    except FileNotFoundError:
        result["complaints"] = [f"the driver has failed: {(folder / 'story').read_text()[-1000:]}"]
    lines = [json.dumps(result)]
    for node, sixths in result.get("usage", {}).items():
        lines += [f"{node} {name}: {before} and then {sixths[-1][name]}" for name, before in sixths[-3].items()]
    # One write keeps the lines of several threads apart.
    print("\n".join([*lines, ""]), end="", flush=True)
    return result


def main() -> None:
    args = arguments()
    needs.use_network_tools()
    if args.inside is not None:
        run_inside(args)
    elif args.plan:
        print(*(f"seed {seed}: {plan_of(args, seed)}" for seed in args.seeds), sep="\n")
    elif problem := needs.hosts_problem():
        sys.exit(f"mishaps: {problem}")
    else:
        with ThreadPoolExecutor(args.jobs) as pool:
            results = list(pool.map(lambda seed: run_isolated(args, seed), args.seeds))
        clean = [result for result in results if not result["complaints"]]
        mishaps = sum(result["mishaps"] for result in clean)
        print(f"{len(clean)} of {len(results)} seeds met {mishaps} mishaps without a complaint. See {args.out}")
        sys.exit(len(clean) < len(results))


signal.signal(signal.SIGINT, signal.SIG_DFL)
main()
