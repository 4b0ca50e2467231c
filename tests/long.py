"""Runs the checks that take too long for ./test, with a release build. Each part compares its results with bounds."""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import textwrap
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import engine_checks
import long_checks as checks
from engine_checks import VALIDATION_LAYER
from long_checks import DICTIONARY, HEART_DISEASE, PYTHON_MANUAL, Failures, run
from needs import PYTHON, ROOT, TARGET

# Each part's files are in a folder of its name, which is also its working directory.
RESULTS = TARGET / "long"


@dataclass(frozen=True)
class Part:
    about: str
    check: Callable[[], Failures]
    needs: str = ""


def table(name: str, about: str, *options: str) -> dict[str, Part]:
    return {name: Part(about, lambda: run(f"driftless-sim table {name} --check", *options))}


PARTS = {
    "search": Part(
        "No invariant is violated in 20,000 random simulations.", lambda: run("driftless-sim search --seeds 20000")
    ),
    "torture": Part(
        "In 50 kills of real processes, the others continue, nothing is decided without a quorum, no certificate is"
        " lost, and no peer signs conflicting statements.",
        lambda: run("driftless-measure torture --seed 7 --kills 40 --double-kills 10"),
    ),
    "crowd": Part(
        "24 processes with an encoded mean stay within a tenth of their planned traffic, and survive a killed voter.",
        lambda: run("driftless-measure crowd"),
        "root ip tc",
    ),
    "fast-lines": Part(
        "24 processes on unequal links elect the four fast ones, lose one of them, and end with one digest.",
        lambda: run("driftless-measure fast-lines"),
        "root ip tc",
    ),
    "stalls": Part(
        "Three members keep 90% of their rate beside one that does not deliver.",
        lambda: run("driftless-measure stalls"),
        "root ip tc nft",
    ),
    "links": Part(
        "Transfers and a session keep the published bounds under loss, delay, outages and other traffic. It uses "
        "/dev/net/tun and BBR.",
        lambda: run("driftless-measure links"),
        "root ip nft",
    ),
    "congestion": Part(
        "On 72 simulated links, TCP keeps 40% and one transfer a tenth, and 80% of the rate returns after a longer "
        "route.",
        checks.congestion,
    ),
    "hub-layouts": Part(
        "`datasets` and Driftless read the same files of 18 repositories on a stand-in for the Hub.", checks.hub_layouts
    ),
    "limits": Part(
        "A member's limits on bandwidth, CPU and disk hold.", lambda: run("driftless-measure limits"), "root ip"
    ),
    "python": Part("The slower Python examples work.", checks.python_examples),
    "blocking": Part(
        "At 124 million parameters, exchanges block training for a fifth of their time at e85b8a00, with half the CPU "
        "time and a tenth more memory at most. It builds that commit.",
        engine_checks.blocking,
    ),
    "script-peers": Part(
        "As means over seeds, four scripts are worth 80% of DDP, and two never end behind one process. It uses "
        "/dev/net/tun.",
        engine_checks.script_peers,
        "root ip",
    ),
    "quantized-memory": Part(
        "LoRA on a 4-bit base through PyTorch takes at most 1.3 times PEFT's memory. It downloads SmolLM2.",
        engine_checks.quantized_memory,
    ),
    "dashboard": Part(
        "The dashboard works in a browser (`tests/browser/`).", checks.dashboard, "npm node chromium promtool"
    ),
    "gpu": Part("Vulkan's validation layer finds no error in the GPU tests.", engine_checks.gpu, VALIDATION_LAYER),
    "gpu-self-test": Part(
        "The self-test refuses a flipped sign, a skipped tile and a zeroed output in each kernel. With cooperative "
        "matrices, 300 steps end within 0.01 of the loss in f32.",
        engine_checks.gpu_self_test,
        "micromamba",
    ),
    "gpu-compilers": Part(
        "The main kernels spill no registers on RDNA3, the RTX 3060 and the M1, and the cooperative ones have matrix "
        "instructions on the first two. It needs Debian 12.",
        engine_checks.gpu_compilers,
        "apt-get",
    ),
    "gpu-lora": Part("A LoRA step takes at most 0.8 of a full step's time.", engine_checks.gpu_lora),
    "pytorch-speed": Part("One thread is no slower than PyTorch. It downloads SmolLM2.", engine_checks.against_pytorch),
    "threads": Part(
        "Two threads are 1.8 times as fast as one, and task times predict 10 times on 16 cores.", engine_checks.threads
    ),
    "bf16": Part("With bfloat16, 300 steps end within 0.01 of the loss in f32.", engine_checks.bf16),
    "release": Part(
        "The release builds, its programs need no glibc above 2.28, and the commands that install it and begin each"
        " guide work.",
        checks.release,
        "uv objdump",
    ),
    "dependencies": Part(
        "`cargo deny` accepts the dependencies' licences and sources.",
        lambda: run("cargo deny check bans licenses sources", folder=ROOT),
        "cargo-deny",
    ),
    "signatures": Part(
        "No public signature of the library crates differs from that at e85b8a00.",
        lambda: run("python3", ROOT / "tests/signatures.py", "e85b8a00", "released"),
    ),
    "rustdoc": Part("The API documentation builds without a warning.", checks.api_documents),
    "planner": Part(
        "Four peers are planned to send 55 to 57 bytes per token, and a model of 8 billion parameters in 4 bits to "
        "need 7.2 to 8.1 GB.",
        checks.planner,
    ),
    "fine-tuning": Part(
        "The peak memory with distilgpt2 is at most a tenth above 2.9 GB, and above 0.55 GB with LoRA. It downloads"
        " the model.",
        checks.fine_tuning,
    ),
    "lora-peers": Part(
        "Four peers reach the loss of one in 40% of its steps. It downloads SmolLM2.", checks.lora_peers
    ),
    "hospitals": Part(
        "The mean accuracy is at least 0.775, also with a record-level epsilon of 8.", checks.hospitals, HEART_DISEASE
    ),
    "sites": Part(
        "No table is more than 0.01 below a pooled linear model, they get half of the way to boosting, and risks "
        "with noise are calibrated.",
        checks.sites,
    ),
    "consortia": Part(
        "Forty made-up consortia (`python/benchmarks/consortia.py`) are within 0.02 of a pooled linear model. With "
        "noise, their mean prediction is within 15%, or they have little data and warn.",
        checks.consortia,
    ),
    "encoded-mean": Part(
        "No loss is more than 0.03 above the recorded one, nor an encoded mean's above the exact mean's.",
        checks.encoded_mean,
    ),
    "nights": Part(
        "In a week in which three of ten members switch off at night, making them candidates costs at most three "
        "points of the counted share.",
        checks.nights,
    ),
    "four-liars": Part("Every liar is banned before the session ends, and no honest peer.", checks.four_liars),
    "honest-members": Part(
        "In 201 sessions without a liar, nobody is banned, and under 1% of the updates are left out.",
        checks.honest_members,
    ),
    "worth": Part(
        "Each crowd on the scale model reaches its goal, and the planner is within 25% of it.", checks.worth, DICTIONARY
    ),
    "worth-llama": Part(
        "With a model and a text that nothing was tuned on, 64 peers reach 80% of their goals.",
        checks.worth_of_llama,
        PYTHON_MANUAL,
    ),
    "members": Part(
        "In simulated sessions of unequal, late and distant machines, none lengthens the time to a loss by over 5%:"
        " from scratch, with LoRA, and with a script's settings.",
        lambda: run("python3", ROOT / "tests/members.py"),
    ),
    "time-to-loss": Part(
        "16 peers after 25 minutes, and 4 after 40, have a loss within 0.03 of 2.11.", checks.time_to_loss
    ),
    "billion-8": Part(
        "Of 8 peers, 98.5% of the compute is counted, and 20 billion tokens take at least 1,700 rounds.",
        lambda: checks.billion(8, 60, 0.985, 1700),
    ),
    "billion-64": Part(
        "Of 64 peers, 96.5% of the compute is counted, and 20 billion tokens take at least 250 rounds.",
        lambda: checks.billion(64, 25, 0.965, 250),
    ),
    "billion-64-failures": Part(
        "Of 64 failing peers, 80% of the compute is counted, and 20 billion tokens take at least 250 rounds.",
        lambda: checks.billion(64, 25, 0.8, 250, "peers.0.fails-every=1h", "peers.1.fails-every=1h"),
    ),
    "billion-64-fast": Part(
        "64 peers with four fast links carry four times the update bytes of e85b8a00, and 90% of their compute is "
        "counted.",
        checks.billion_with_fast_links,
    ),
    "billion-256": Part(
        "Of 256 peers, 93.5% of the compute is counted, and 20 billion tokens take at least 190 rounds.",
        lambda: checks.billion(256, 7, 0.935, 190),
    ),
    **table("streaming-diloco-traffic", "The paper's values, to the last digit."),
    **table("streaming-diloco-4", "Two grid steps from the paper's values."),
    **table("digits", "Accuracies within 0.015 of an independent reference."),
    **table("one-byte", "An accuracy of at least 0.94 with SPSA, and 0.95 with FZOO."),
    **table("ef21", "Rounds within 2%, and ratios of step sizes within 3% to 5%, of an independent reference."),
    **table(
        "federated",
        "With seeds 1 to 10, relative times within 15% of the recorded ones, and accuracies within 0.015.",
        "--seeds=1,2,3,4,5,6,7,8,9,10",
    ),
    **table(
        "fedhyper", "Accuracies within 0.02 to 0.05 of an independent reference. Where that diverges, most seeds must."
    ),
    **table("chaos", "A relative goodput of at least 97%, 91% and 75%, with a failure every 60, 15 and 5 minutes."),
    # These two tables together take over an hour per seed on two cores, so they run one, with the usual bounds.
    **table(
        "methods",
        "With seed 1, losses at most 0.07 above an independent reference, and within 0.03 of the published ones "
        "(0.07 of those with one seed). Bytes per token within 2% of the published ones. Four comparisons between "
        "rows.",
        "--seeds=1",
    ),
    **table(
        "streaming-diloco-learning",
        "With seed 1, losses within 0.03 of an independent reference, and those of 4-bit updates within 0.03 of f32.",
        "--seeds=1",
    ),
}

REMEDIES = {
    "root": "network namespaces are created with root's privileges",
    "ip": "for example: apt-get install iproute2",
    "tc": "for example: apt-get install iproute2",
    "nft": "for example: apt-get install nftables",
    "micromamba": "see https://mamba.readthedocs.io",
    "apt-get": "the compilers are unpacked from Debian's packages",
    "uv": "pip install uv",
    "objdump": "for example: apt-get install binutils",
    "cargo-deny": "cargo install --locked cargo-deny",
    "npm": "install Node.js 20 or later",
    "node": "install Node.js 20 or later",
    "chromium": "for example: apt-get install chromium",
    "promtool": "for example: apt-get install prometheus",
    VALIDATION_LAYER: "for example: apt-get install vulkan-validationlayers",
    DICTIONARY: "for example: apt-get install dict-gcide",
    PYTHON_MANUAL: "for example: apt-get install python3.11-doc",
    HEART_DISEASE: "set this variable to a folder with processed.*.data from https://doi.org/10.24432/C52P4X",
}


def is_met(need: str) -> bool:
    if need == "root":
        # In a container, root may lack this privilege.
        return subprocess.run("unshare --net true", shell=True, capture_output=True).returncode == 0
    if need == HEART_DISEASE:
        return need in os.environ and (ROOT / os.environ[need] / "processed.cleveland.data").is_file()
    return Path(need).exists() if need.startswith("/") else shutil.which(need) is not None


def run_part(name: str) -> list[str]:
    print(f"\n== {name}: {PARTS[name].about}", flush=True)
    # A sweep would reuse the results of an earlier build.
    shutil.rmtree(RESULTS / name, ignore_errors=True)
    (RESULTS / name).mkdir(parents=True)
    os.chdir(RESULTS / name)
    failures: list[str] = []
    try:
        failures.extend(PARTS[name].check())
    except Exception as error:
        traceback.print_exc()
        failures.append(f"{type(error).__name__}: {error}")
    return failures


def run_parts(names: list[str]) -> bool:
    """Runs every part, also after a failure, and prints a summary, also after Ctrl-C."""
    summary, failed = [], 0
    try:
        for name in names:
            begun = time.monotonic()
            failures = run_part(name)
            failed += bool(failures)
            summary.append(
                f"{'FAILED' if failures else 'passed'}  {name:<26}{(time.monotonic() - begun) / 60:6.1f} min"
            )
            summary.extend(f"        {failure}" for failure in failures)
    finally:
        print("", *summary, sep="\n")
    print(f"{len(names) - failed} of {len(names)} parts passed")
    return failed == 0


def main() -> None:
    parser = argparse.ArgumentParser(prog="./test long", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help="the parts to run [default: all]")
    parser.add_argument("--skip", nargs="+", default=[], metavar="PART", help="leave these parts out")
    parser.add_argument("--list", action="store_true", help="print the parts, their bounds and their needs")
    args = parser.parse_args()
    if unknown := [name for name in args.parts + args.skip if name not in PARTS]:
        parser.error(f"unknown part {unknown[0]}: use one of {', '.join(PARTS)}")
    names = [name for name in args.parts or PARTS if name not in args.skip]
    if args.list:
        for name in names:
            needs = ", ".join(PARTS[name].needs.split())
            line = f"{name:<27}{PARTS[name].about}{needs and f' (needs {needs})'}"
            print(textwrap.fill(line, 120, subsequent_indent=" " * 27))
        return
    unmet = [(name, need) for name in names for need in PARTS[name].needs.split() if not is_met(need)]
    if unmet:
        lines = [f"test: {name} needs {need}: {REMEDIES[need]}" for name, need in unmet]
        skipped = " ".join(dict.fromkeys(name for name, _ in unmet))
        sys.exit("\n".join([*lines, f"test: to run the other parts, add --skip {skipped}"]))

    if subprocess.run(["cargo", "build", "--release", "--workspace"], cwd=ROOT).returncode:
        sys.exit("test: the release build failed")
    os.environ["PATH"] = os.pathsep.join([str(TARGET / "release"), str(PYTHON), os.environ["PATH"]])
    os.environ["DRIFTLESS_IS_BUILT"] = "1"
    sys.exit(0 if run_parts(names) else 1)


if __name__ == "__main__":
    main()
