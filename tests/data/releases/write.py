"""Lets a release write the data folders that `tests/src/releases.rs` opens. See `tests/data/README.md`.

Usage: python3 tests/data/releases/write.py COMMIT FOLDER_WITH_ITS_PROGRAMS
"""

import json
import os
import signal
import subprocess
import sys
import tarfile
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

COMMIT, PROGRAMS = sys.argv[1], Path(sys.argv[2]).resolve()
ARCHIVE = Path(__file__).resolve().with_name(f"{COMMIT}.tar.gz")
NODE = "--listen 127.0.0.1:0 --threads 1 --device cpu"
TABLE = "--private --model linear --method fedavg --period 20 --tokens 1000000 --stop-at 1000000"
STUDY = 'name = "Study"\ntokens = 1000\n\n[[peers]]\ncount = 2\nrole = "voter"\nstep = "100ms"\n'


def command(peer: str, words: str) -> list[str]:
    return [str(PROGRAMS / "driftless"), "--json", "--dir", peer, *words.split()]


def output(arguments: list[str]) -> list[Any]:
    return [json.loads(line) for line in subprocess.check_output(arguments).splitlines()]


def await_event(node: subprocess.Popen[bytes], **fields: object) -> Any:
    assert node.stdout
    return next(event for event in map(json.loads, node.stdout) if fields.items() <= event.items())


def write_session(name: str, settings: str, flags: list[str], reading: list[str]) -> None:
    """Trains five rounds with one peer for each of the `flags`, and keeps what the `reading` commands print."""
    peers = [f"{name}/peer-{number}" for number in range(len(flags))]
    keys = ",".join(output(command(peer, "identity"))[0]["key"] for peer in peers)
    words = f"new {name} {settings.format(keys=keys)} --keep-history"
    with ExitStack() as stack:
        nodes: list[subprocess.Popen[bytes]] = []
        for peer, own in zip(peers, flags, strict=True):
            arguments = command(peer, f"{words} {own} {NODE}")
            nodes.append(stack.enter_context(subprocess.Popen(arguments, stdout=subprocess.PIPE)))
            stack.callback(nodes[-1].kill)
            if len(nodes) == 1:
                words = "join " + await_event(nodes[0], event="founded")["invitation"]
        for _ in range(5):
            await_event(nodes[-1], event="block", counted=len(peers))
        for node in nodes:
            node.send_signal(signal.SIGINT)
        events = [[json.loads(line) for line in node.communicate()[0].splitlines()] for node in nodes]
        assert all(node.returncode == 0 for node in nodes)
    trained = [event for event in events[0] if event["event"] == "trained"]
    Path(f"{name}/last-step.json").write_text(json.dumps(trained[-1]["step"]))
    for peer in peers:
        commands = ["verify --replay", "history", "eval", *reading, f"export --out {peer}-model"]
        printed = {words: output(command(peer, words)) for words in commands}
        Path(f"{peer}.json").write_text(json.dumps(printed))


def write_sessions() -> None:
    Path("text.txt").write_text("".join(f"{n} and {n % 7} make {n + n % 7}.\n" for n in range(400)))
    for site in range(3):
        cells = [(40 + n * 37 % 50, n * 7 % 11) for n in range(200 * site, 200 * site + 200)]
        rows = [f"{age},{dose},{'high' if age + 4 * dose >= 85 else 'low'}\n" for age, dose in cells]
        Path(f"site-{site}.csv").write_text("age,dose,risk\n" + "".join(rows))
    offered = subprocess.check_output(command("none", "new --help"), text=True)
    has_sites = "--secure-aggregation" in offered
    text = "--data text.txt --model gpt:1-1-4-8 --batch 2 --tokens 10000000 --committee named:{keys}"
    write_session("text", text, ["", ""], ["members"] if has_sites else [])
    if has_sites:
        sites = [f"--data site-{site}.csv" for site in range(3)]
        write_session("masked", f"{TABLE} --secure-aggregation", sites, ["members", "audit"])
        unit = "--privacy-unit record" if "--privacy-unit" in offered else ""
        budgets = [f"{sites[0]} --privacy-budget 5 --privacy-clip 0.01", f"{sites[1]} --privacy-budget 8 {unit}"]
        minimum = "--min-sites" if "--min-sites" in offered else "--start-with"
        write_session("budget", f"{TABLE} {minimum} 2", budgets, ["members", "audit"])


def write_study() -> None:
    Path("study.toml").write_text(STUDY)
    runs = output([str(PROGRAMS / "driftless-sim"), "sweep", "study.toml", "--vary", "seed=1,2", "--json"])
    Path("study.json").write_text(json.dumps(runs))


def pack() -> None:
    """Archives everything but what ties the folders to this place: their own path, and the other peers' ports."""
    for file in Path().glob("*/*/sessions/*/peers"):
        file.unlink()
    for file in [*Path().glob("*/*/sessions/*/private-data"), *Path().glob("*/*.json")]:
        file.write_text(file.read_text().replace(f"{Path.cwd()}/", ""))
    with tarfile.open(ARCHIVE, "w:gz") as archive:
        archive.add(".", filter=lambda entry: entry.replace(uid=0, gid=0, uname="", gname="", deep=False))


os.environ["DRIFTLESS_NO_UPNP"] = "1"
with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    write_sessions()
    write_study()
    pack()
