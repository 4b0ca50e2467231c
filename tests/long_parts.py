"""The parts of `./test long`. Each checks a promise, or measures figures that the manual must agree with."""

import statistics
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

import engine_checks as engines
import long_checks as checks
import macos_check
import readme_speedup
import stored_runs
from engine_checks import VALIDATION_LAYER, build_unit_tests
from findings import Figure, Findings, medians, run
from needs import ROOT
from stored_runs import DICTIONARY, PYTHON_MANUAL, SMOLLM2

# A part that takes longer on two cores is split into several, which are named GROUP/PART.
MAX_MINUTES = 15
HOME_ROUTERS = "root ip nft conntrack miniupnpd turnserver /dev/net/tun"


@dataclass(frozen=True)
class Part:
    about: str
    check: Callable[[], Findings]
    needs: str = ""
    # Builds what it needs beside the release build.
    build: Callable[[], object] = lambda: None
    # An estimate, only for a single measurement that exceeds MAX_MINUTES and cannot be split.
    minutes: float = 0
    # For a part whose check only reads stored runs: the same check, which also trains the stale runs again.
    retrain: Callable[[], Findings] | None = None

    @property
    def timeout(self) -> float:
        return 1.5 * (self.minutes or MAX_MINUTES)


def command(words: str, *figures: str) -> Callable[[], Findings]:
    return partial(run, words, figures=figures)


def table(words: str, *figures: str) -> Callable[[], Findings]:
    return command(f"driftless-sim table {words} --check", *figures)


def billion(peers: int, minutes: int) -> Part:
    about = f"With a billion parameters, {peers} simulated peers have their published rounds and counted compute."
    return Part(about, partial(checks.billion, peers, minutes))


def chaos(peers: int) -> Part:
    about = "The relative goodput is at least 97%, 91% and 75%, with a failure every 60, 15 and 5 minutes."
    return Part(about, table(f"chaos --peers={peers}", r"^ +\d+ +(\d+ min) .* {synchronous}% +{goodput}%$"))


def methods(rows: str) -> Part:
    about = "With seed 1, these methods have their published losses and bytes per token."
    figures = r"^(\S+) +[\d.]+ +[\d.]+ +{loss} .* {bytes} +\S+$"
    return Part(about, table(f"methods --seeds=1 --rows={rows}", figures))


def papers() -> Findings:
    runs = checks.sweep("studies/co2-on-slow-links.toml")
    for method in ("co2", "diloco"):
        seeds = [one for one in runs if one["values"]["method"] == method]
        yield Figure(f"{method} seconds", statistics.fmean(one["seconds"] for one in seeds))
        yield Figure(f"{method} accuracy", statistics.fmean(one["validation_accuracy"] for one in seeds))
    accuracy = r"^(\S+) +[\d.]+ +{accuracy} "
    yield from table("digits --periods=12 --rows=average,ef21,ef14,sparse-no-feedback", accuracy)()
    yield from table("one-byte --rows=spsa,spsa-f32", accuracy)()
    yield from table("federated --rows=dir-exp,dir-equal --seeds=1,2,3,4,5,6,7,8,9,10", r"^(\S+) +fedavg +{time} ")()


def stored(options: str, text: str = DICTIONARY) -> Part:
    about = "The stored runs of these simulated peers are current, and give their published speedup."
    check = partial(stored_runs.speedup, options, text)
    return Part(about, partial(check, may_train=False), text, retrain=partial(check, may_train=True))


# These take under ten seconds, so `./test` runs them and compares their figures with the manual.
QUICK_PARTS = {
    "planner": Part("The planner's traffic for four peers and its memory for 8B are as measured.", checks.planner),
    "billion-8": billion(8, 60),
    "chaos/8": chaos(8),
}

SOURCES = {
    "rustdoc": Part("The API documentation builds without a warning.", checks.api_documents),
    "dependencies": Part(
        "`cargo deny` accepts the dependencies' licences and sources.",
        partial(run, "cargo deny check bans licenses sources", folder=ROOT),
        "cargo-deny",
    ),
}

FAULTS = {
    "search": Part("No invariant is violated in 2,000 simulations with new random seeds.", checks.search),
    "mishaps": Part(
        "Real nodes recover from the mishaps of 25 new random seeds, and end with one digest.",
        checks.new_mishaps,
        f"{HOME_ROUTERS} tc",
        checks.install,
    ),
    "four-liars": Part("Every liar is banned before the session ends, and no honest peer.", checks.four_liars),
    "chaos/64": chaos(64),
}

LARGE_SESSIONS = {
    "billion-64": billion(64, 25),
    "billion-64-fast": Part(
        "Of 64 peers with four fast links, 90% of the compute is counted, with the fast voters' codecs.",
        checks.billion_with_fast_links,
    ),
    "billion-256": billion(256, 13),
    "crowd": Part(
        "24 processes with an encoded mean stay within a tenth of their planned traffic, and survive a killed voter.",
        command("driftless-measure crowd", r"^a (\w+ \w+) {measured} kB per slot, planned {planned}"),
        "root ip tc",
    ),
    "planned-link": Part(
        "From 1M to 8B parameters, late peers on home links train, and sessions take their planned time within 25%.",
        checks.planned_link,
        build=partial(subprocess.run, [*checks.SIMULATIONS, "--no-run"], cwd=ROOT, check=True),
    ),
}

METHODS = {
    "methods/readme": methods("tern-loco-h5,synchronous-muon"),
    "slow-links": Part("Four methods reach their published losses on ADSL.", checks.slow_links),
    "papers": Part("CO2, error feedback, SPSA and FedCompass have their published results on digits.", papers),
    "digits": Part("Accuracies are within 0.015 of an independent reference.", table("digits")),
    "ef21": Part(
        "Rounds are within 2%, and ratios of step sizes within 3% to 5%, of an independent reference.", table("ef21")
    ),
}

REAL_SPEED = "--model=gpt:tiny --tokens-per-second=10000 --seeds=1 --tuning-halvings=5"
# Each model of simulations/models is fine-tuned on the text of the other.
BASES = {"": ("--from=models/dictionary", PYTHON_MANUAL), "-second": ("--from=models/manual --seeds=1", DICTIONARY)}
UNEQUAL_JOBS = {
    "lora": ("--from=models/dictionary --job=lora-8b", PYTHON_MANUAL),
    "scratch": ("--model=llama:2-2-32-32 --tokens-per-second=2000 --tuning-halvings=2", DICTIONARY),
}
SPEEDUP = {
    **{f"worth/{peers}": stored(f"--threads=3 --peers={peers}") for peers in (4, 16, 64)},
    **{f"worth-real-speed/{peers}": stored(f"{REAL_SPEED} --peers={peers} --spread=1") for peers in (4, 16)},
    **{
        f"worth-tuning/{job}-{peers}{suffix}": stored(f"{base} --job={job} --peers={peers}", text)
        for job, peers in (("lora-8b", 4), ("lora-8b", 16), ("full-0.6b", 4))
        for suffix, (base, text) in BASES.items()
    },
    "worth-tuning/smollm2": stored(
        f"--from={SMOLLM2} --job=lora-8b --million-tokens=10 --peers=4 --seeds=1 --batch=1 --validation-windows=200"
        " --tuning-halvings=2"
    ),
    **{
        f"unequal/{job}-{name}": stored(f"{options} --speeds={speeds}", text)
        for job, (options, text) in UNEQUAL_JOBS.items()
        for name, speeds in (("four", "1,0.5,0.35,0.2"), ("eight", "1" + ",0.15" * 7))
    },
    "whole-job": Part(
        "Four real nodes finish a scale model of a LoRA job 2.5 times as fast as one, and within 25% of their plan.",
        command(
            "driftless-measure whole-job",
            r"^(\w+) tokens: alone {alone} min, together {together} min, planned {planned} min, speedup {speedup}",
        ),
        "root ip tc",
    ),
    "worth-estimates": Part("The planner gives the published estimates for large models.", checks.speedup_estimates),
}

LINK_FIGURES = (
    r"^(\w+): {ours} Mbit/s with (\S+%) loss, TCP \w+ {tcp}",
    r"{ours} of \S+ Mbit/s with a queue of (\d+ ms), TCP cubic {tcp}",
    r"^(\w+): {idle} ms when idle, {busy} ms",
    "^TwoNodes: {first} and {second} of",
)
LIMIT_FIGURES = ("^(.+): {peak} of the cap", "^(.+): {cpu}% of a core, {memory} MB", r"^height \d+: {final_size} MB")


def limit(name: str) -> Part:
    return Part("A member's limit holds.", command(f"driftless-measure limits {name}", *LIMIT_FIGURES), "root ip")


LINKS_AND_LIMITS = {
    "homes/distant": Part(
        "All 25 pairs of five kinds of home, and four homes that reach only the creator, follow the printed steps, "
        "restart twice and end with one digest.",
        command("driftless-measure homes --rtt=200", r"^(\S+): trains after {seconds} s"),
        HOME_ROUTERS,
    ),
    **{
        f"links/{name}": Part(
            "Real nodes keep the published bounds under loss, delay and other traffic. It uses BBR.",
            partial(medians, command(f"driftless-measure links {cases}", *LINK_FIGURES)),
            "root ip nft /dev/net/tun",
        )
        for name, cases in (
            ("loss", "--runs=3 clean loss heavy-loss extreme-loss"),
            ("household", "ping sixteen-peers beside-tcp short-queues two-nodes"),
        )
    },
    "stalls/blocked": Part(
        "Three members keep 90% of their rate beside one that is frozen.",
        command("driftless-measure stalls", "beside it: {percent}%"),
        "root ip",
    ),
    "limits/cpu": limit("cpu"),
    "limits/bandwidth": limit("bandwidth"),
}

STYLES = ROOT / "python/benchmarks/styles/run.py"
SITES_AND_SCRIPTS = {
    "sites/calibration": Part(
        "Risks with noise are calibrated.",
        partial(checks.sites, "covid_testing", "lending_club", "mlc_churn", "credit_data", "--private", "--seeds=1"),
    ),
    "skew": Part("Scripts whose sites have different classes reach their published accuracies.", checks.skew),
    "scripts/gains": Part(
        "In six of seven styles of script, four simulated peers beat one process at equal steps per peer.",
        partial(run, "python3", STYLES, "gains", figures=[r"^(\w+): four peers {peers}, one process {alone}"]),
    ),
    "scripts/baselines": Part(
        "`diloco` and `synchronous` agree with plain PyTorch, within the noise between seeds.",
        partial(run, "python3", STYLES, "baselines", figures=[r"^(\w+): loss .* apart {apart}, noise {noise}"]),
    ),
    "python/fine-tuning": Part(
        "The slower tests of fine-tuning with PyTorch pass.",
        partial(checks.python_tests, f"{checks.TWO_AT_A_TIME} python/tests/test_finetune.py"),
    ),
    "python/others": Part(
        "The other slow Python tests and examples pass.",
        partial(
            checks.python_tests, "--ignore=python/tests/test_finetune.py --ignore=python/tests/test_differential.py"
        ),
    ),
    "scripts/differential": Part(
        "100 new seeded scripts train with Driftless as they do alone, or are refused.", checks.differential
    ),
}

PROGRAM = {
    **{
        f"fine-tuning/{name}": Part(
            "Fine-tuning distilgpt2 takes its published memory. It downloads the model.",
            partial(checks.fine_tuning, *options),
        )
        for name, options in (("lora", ["--lora=16"]), ("full", []))
    },
    "gpu": Part(
        "Vulkan's validation layer finds no error in the GPU tests.", engines.gpu, VALIDATION_LAYER, build_unit_tests
    ),
    "mixed-precision": Part(
        "In 16 bits, 300 steps end within 0.01 of the loss in f32.", engines.mixed_precision, build=build_unit_tests
    ),
    "shards": Part("A joiner needs little time and disk space for 1 GB of text.", checks.shards),
    "hub-layouts": Part(
        "`datasets` and Driftless read the same files of 18 repositories on a stand-in for the Hub.", checks.hub_layouts
    ),
    "dashboard": Part(
        "The dashboard works in a browser (`tests/browser/`).", checks.dashboard, "npm node chromium promtool"
    ),
}

# These are slow, and run only when they are named, or with --release.
RELEASE_PARTS = {
    "release": Part(
        "The release builds, its programs need no glibc above 2.28, and the commands that install it and begin each"
        " guide work.",
        checks.release,
        "uv objdump",
        checks.build_release,
    ),
    "macos": Part(
        "The workspace and its tests pass `cargo check` for Apple silicon.", macos_check.check, "micromamba", minutes=20
    ),
    "mishaps/hour": Part(
        "In an hour of mishaps, no node grows by more than 4 MB of memory, two descriptors or 3 MB of disk space from "
        "the 35th minute to the 55th.",
        partial(checks.mishaps, "1000", "--hour"),
        f"{HOME_ROUTERS} tc",
        checks.install,
        minutes=65,
    ),
    "methods/streaming": methods("streaming-h15,streaming-h15-muon,synchronous-adamw"),
    "limits/disk": replace(limit("disk --heights=100000"), minutes=17),
    "gpu-self-test": Part(
        "The self-test refuses a flipped sign, a skipped tile and a zeroed output in each kernel. Every variant "
        "on matrix units is right, and with them 300 steps end within 0.01 of the loss in f32.",
        engines.gpu_self_test,
        "micromamba",
        build_unit_tests,
    ),
    **{
        f"pretrained/{task}": Part(
            "Three sites close three quarters of the gap between each site alone and pooled training.",
            partial(checks.pretrained, task),
            DICTIONARY,
        )
        for task in ("resnet", "encoder")
    },
    "sites/accuracy": Part(
        "Three tables that nothing was tuned on are at most 0.01 below a pooled linear model and the sites alone.",
        partial(checks.sites, "flchain", "Computers", "Arrests", "--seeds=1"),
    ),
    "exports": Part(
        "llama.cpp and Ollama give tiny models of four families the prompts, tokens and answers of transformers.",
        checks.exports,
        "micromamba",
    ),
    "readme/alone-16": Part(
        "One machine trains the tutorial's model, as the baseline of `readme/crowd`.", readme_speedup.alone
    ),
    "readme/crowd": Part(
        "Four real nodes on home links have the speedup that the README states, as the median of three runs.",
        readme_speedup.four_peers,
        "root ip /dev/net/tun",
        minutes=28,
    ),
    "torchft": Part("Driftless and torchft have their published traffic and losses.", engines.torchft, "root ip tc"),
    "pytorch-speed": Part(
        "One thread has its published speed, relative to PyTorch. It downloads SmolLM2.", engines.against_pytorch
    ),
}

USUAL_PARTS = SOURCES | FAULTS | LARGE_SESSIONS | METHODS | SPEEDUP | LINKS_AND_LIMITS | SITES_AND_SCRIPTS | PROGRAM
PARTS = USUAL_PARTS | RELEASE_PARTS
