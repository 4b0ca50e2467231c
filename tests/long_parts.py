"""The parts of `./test long`. Each has bounds of its own, or figures that the manual must agree with."""

import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import engine_checks as engines
import gpu_start
import long_checks as checks
import macos_check
import method_peers
import one_byte_tuning
import readme_worth
import real_sessions as sessions
from builds import RELEASES, released_program
from engine_checks import VALIDATION_LAYER, build_unit_tests
from findings import Findings, run
from long_checks import DICTIONARY, FASHION_MNIST, HEART_DISEASE, PYTHON_MANUAL
from needs import ROOT
from run import MISHAPS

# A part that takes longer on two cores is split into several, which are named GROUP/PART.
MAX_MINUTES = 15


@dataclass(frozen=True)
class Part:
    about: str
    check: Callable[[], Findings]
    needs: str = ""
    # Builds what it needs beside the release build.
    build: Callable[[], object] = lambda: None
    # An estimate, only for a single measurement that exceeds MAX_MINUTES and cannot be split.
    minutes: float = 0

    @property
    def timeout(self) -> float:
        return 1.5 * (self.minutes or MAX_MINUTES)


def command(words: str, *figures: str) -> Callable[[], Findings]:
    return partial(run, words, figures=figures)


def table(words: str, *figures: str) -> Callable[[], Findings]:
    return command(f"driftless-sim table {words} --check", *figures)


def billion(peers: int, minutes: int, share: float, rounds: int, *values: str) -> Part:
    about = (
        f"Of {peers} peers, {share:.1%} of the compute is counted, and 20 billion tokens take at least {rounds} rounds."
    )
    return Part(about, partial(checks.billion, peers, minutes, share, rounds, *values))


def ignored_simulation(about: str, test: str) -> Part:
    cargo = "cargo test --release -p driftless-sim --test worlds"
    check = partial(run, f"{cargo} {test} -- --ignored --nocapture", folder=ROOT)
    return Part(about, check, build=partial(subprocess.run, [*cargo.split(), "--no-run"], cwd=ROOT, check=True))


def chaos(options: str) -> Part:
    about = "The relative goodput is at least 97%, 91% and 75%, with a failure every 60, 15 and 5 minutes."
    return Part(about, table(f"chaos {options}", r"^ +\d+ +(\d+ min) .* {synchronous}% +{goodput}%$"))


def mishaps(about: str, *words: str, minutes: float = 0) -> Part:
    figures = ["^{clean_seeds} of .* met {mishaps} mishaps", r"^(n\d \w+): {before} and then {after}"]
    check = partial(run, "", *MISHAPS, *words, "--out=.", figures=figures)
    return Part(about, check, "root ip tc nft conntrack miniupnpd turnserver /dev/net/tun", checks.install, minutes)


# These take under ten seconds, so `./test` runs them and compares their figures with the manual.
QUICK_PARTS = {
    "planner": Part("The planner's traffic for four peers and its memory for 8B are as measured.", checks.planner),
    "billion-8": billion(8, 60, 0.985, 1700),
    "chaos/8": chaos("--peers=8"),
}

PROMISES = {
    **{
        f"mixed-releases/{name}": Part(
            f"Real nodes of {RELEASES[-1]} and of today end with one digest, in a session that the older one created.",
            partial(sessions.mixed_releases, is_private),
            build=released_program,
        )
        for name, is_private in (("text", False), ("sites", True))
    },
    **{
        f"signatures/{commit}": Part(
            f"No public signature of the library crates differs from that at {commit}.",
            partial(run, "python3", ROOT / "tests/signatures.py", commit, figures=["^{signatures} signatures"]),
        )
        for commit in reversed(RELEASES)
    },
    **{
        f"search/{first}": Part(
            f"No invariant is violated in 2,000 random simulations from seed {first} on.",
            command(f"driftless-sim search --seeds=2000 --first-seed={first}", "held in {simulations} simulations"),
        )
        for first in range(0, 20_000, 2000)
    },
    "rustdoc": Part("The API documentation builds without a warning.", checks.api_documents),
}

SIMULATIONS = {
    "billion-64": billion(64, 25, 0.965, 250),
    "billion-64-failures": billion(64, 25, 0.8, 250, "peers.0.fails-every=1h", "peers.1.fails-every=1h"),
    "billion-64-fast": Part(
        "Of 64 peers with four fast links, 90% of the compute is counted, with the fast voters' codecs.",
        checks.billion_with_fast_links,
    ),
    "billion-256": billion(256, 7, 0.935, 190),
    "planned-link": ignored_simulation(
        "From 1M to 8B parameters, late peers on home links train, and sessions take their planned time within 25%.",
        "late_friends_train_at_every_size",
    ),
    "no-forecast": ignored_simulation(
        "At 124M with 4, 16 and 64 peers, a session without a forecast has at least half the rounds of one with it.",
        "without_a_forecast_a_session_has_half",
    ),
    "chaos/64": chaos("--peers=64"),
    **{f"chaos/256-{minutes}": chaos(f"--peers=256 --minutes={minutes}") for minutes in (60, 15, 5)},
    "slow-links": Part("Four methods reach their published losses on ADSL.", checks.slow_links),
    "encoded-mean": Part(
        "No loss is more than 0.03 above the expected one, nor an encoded mean's above the exact mean's.",
        checks.encoded_mean,
    ),
    "nights": Part(
        "In a week in which three of ten members switch off at night, making them candidates costs at most three "
        "points of the counted share.",
        checks.nights,
    ),
    "hundred-clients": Part(
        "100 simulated clients on 60,000 images take under 1.5 GB.", checks.hundred_clients, FASHION_MNIST
    ),
    "four-liars": Part("Every liar is banned before the session ends, and no honest peer.", checks.four_liars),
    **{
        f"honest-members/{task}": Part(
            "In 67 sessions without a liar, no member is banned, and under 1% of the updates are left out.",
            partial(checks.honest_members, task),
        )
        for task in ("digits", "skewed", "gpt")
    },
    **{
        f"members/{kind}": Part(
            "Of unequal, late and distant simulated machines, none lengthens the time to a loss by over 5%.",
            partial(run, "python3", ROOT / "tests/members.py", f"--only={kind}"),
        )
        for kind in ("script", "scratch", "lora")
    },
}

# Rows that are compared with each other are in one part.
METHODS = {
    "tern-loco": "tern-loco-h5,tern-loco-thin-h15,tern-loco-h10",
    "synchronous": "synchronous-adamw,synchronous-muon,muloco-h5-tuned",
    "muloco": "muloco-h15,muloco-h15-f32,streaming-h15",
    "muloco-codecs": "muloco-h15-feedback,muloco-h15-e3m0,muloco-h15-inner",
    "sparse-loco": "sparse-loco-h15,sparse-loco-h15-muon,ef21-h8",
    "co2": "co2-h15,co2-h15-f32,co2-h15-muon",
    "muon": "streaming-h15-muon,muloco-h15-tuned,sparse-loco-h30-muon",
    "h30": "sparse-loco-h30,muloco-h30,tern-loco-thin-h30",
}
STREAMING = {
    "synchronous": "one-peer,synchronous-2,synchronous-4",
    **{name: f"streaming-{name}-e3m0,streaming-{name}-f32" for name in ("2-h30", "2-h15", "4-h30", "4-h15")},
}
PAPERS = {
    **{
        f"method-peers/{method}": Part(
            "In equal time, four peers beat one. With shared data, three slow or late ones cost at most 5%.",
            partial(method_peers.check, method),
        )
        for method in method_peers.TASKS
    },
    "digits": Part("Accuracies are within 0.015 of an independent reference.", table("digits")),
    "one-byte": Part("The accuracy is at least 0.94 with SPSA, and 0.95 with FZOO.", table("one-byte")),
    **{
        f"one-byte-tuning/{method}": Part(
            "Four real nodes lower the held-out loss of distilgpt2 by at least 1. It downloads the model.",
            partial(one_byte_tuning.distilgpt2, method),
        )
        for method in one_byte_tuning.TOKENS
    },
    "ef21": Part(
        "Rounds are within 2%, and ratios of step sizes within 3% to 5%, of an independent reference.", table("ef21")
    ),
    "federated": Part(
        "With seeds 1 to 10, relative times are within 15% of the expected ones, and accuracies within 0.015.",
        table("federated --seeds=1,2,3,4,5,6,7,8,9,10", r"^(\S+) +(fedavg) +{time} "),
    ),
    "fedhyper": Part(
        "Accuracies are within 0.02 to 0.05 of an independent reference. Where that diverges, most seeds must.",
        table("fedhyper"),
    ),
    **{
        f"methods/{name}": Part(
            "With seed 1, losses are at most 0.07 above an independent reference, and within 0.03 of the published "
            "ones (0.07 of those with one seed). Bytes per token are within 2% of the published ones.",
            table(f"methods --seeds=1 --threads=3 --rows={rows}", r"^(\S+) +[\d.]+ +[\d.]+ +{loss} .* {bytes} +\S+$"),
        )
        for name, rows in METHODS.items()
    },
    **{
        f"streaming-diloco-learning/{name}": Part(
            "With seed 1, losses are within 0.03 of an independent reference, and 4-bit updates within 0.03 of f32.",
            table(f"streaming-diloco-learning --seeds=1 --threads=3 --rows={rows}", r"^(\S+) +{loss}  \d"),
        )
        for name, rows in STREAMING.items()
    },
}

FINE_TUNING = (
    ("", "This crowd reaches its goal in fine-tuning on 30M tokens.", "dictionary", PYTHON_MANUAL, "--check"),
    (
        "-long",
        "This crowd has its published worth in fine-tuning on 300M tokens.",
        "dictionary",
        PYTHON_MANUAL,
        "--million-tokens=300 --seeds=1 --tuning-halvings=3",
    ),
    (
        "-second",
        "With a model and a text that nothing was tuned on, this crowd reaches 80% of its goal.",
        "manual",
        DICTIONARY,
        "--check --goal=0.8 --seeds=1",
    ),
)
CROWDS = {
    **{f"{peers}": f"--peers={peers}" for peers in (4, 16, 64)},
    "64-fast": "--peers=64 --fast-lines=4",
    **{f"{peers}-rough": f"--peers={peers} --rough --goal=0.8" for peers in (4, 16, 64)},
    **{f"{peers}-slow": f"--peers={peers} --bandwidth=0.1" for peers in (16, 64)},
}
REAL_SPEED = "--model=gpt:tiny --tokens-per-second=10000 --seeds=1 --tuning-halvings=5"
WORTH = {
    **{
        f"readme/alone-{batch}": Part(
            "One machine trains the README's example, as the baseline of `readme/crowd`.",
            partial(readme_worth.alone, batch),
        )
        for batch in readme_worth.BATCHES
    },
    "readme/crowd": Part(
        "Four real nodes on home links have the worth that the README states.",
        readme_worth.crowd,
        "root ip /dev/net/tun",
    ),
    **{
        f"worth/{name}": Part(
            "This crowd reaches its goal on the scale model, and the planner is within 25% of it.",
            partial(checks.worth, f"--check --threads=3 {options}"),
            DICTIONARY,
        )
        for name, options in CROWDS.items()
    },
    **{
        f"worth-llama/{name}": Part(
            "With a model and a text that nothing was tuned on, 64 peers reach 80% of their goal.",
            partial(checks.worth_of_llama, options),
            PYTHON_MANUAL,
            minutes=30,
        )
        for name, options in (("64", ""), ("64-fast", "--fast-lines=4"))
    },
    **{
        f"worth-real-speed/{peers}{'-unequal' if spread > 1 else ''}": Part(
            "This simulated crowd has its published worth at 10,000 tokens a second.",
            partial(checks.worth, f"{REAL_SPEED} --peers={peers} --spread={spread}"),
            DICTIONARY,
            minutes=55,
        )
        for peers, spread in ((4, 1), (16, 1), (1, 1), (4, 10), (16, 10))
    },
    **{
        f"worth-tuning/{job}-{peers}{suffix}": Part(
            about, partial(checks.worth_of_fine_tuning, base, f"--job={job} --peers={peers} {options}"), text
        )
        for job, peers in (("lora-8b", 1), ("lora-8b", 4), ("lora-8b", 16), ("full-0.6b", 1), ("full-0.6b", 4))
        for suffix, about, base, text, options in FINE_TUNING
        if peers > 1 or suffix != "-long"
    },
    "worth-estimates": Part("The planner gives the published estimates for large models.", checks.worth_estimates),
    "worth-tuning/smollm2": Part(
        "With LoRA, four simulated peers are worth two machines. It downloads SmolLM2.",
        checks.worth_of_smollm2,
        DICTIONARY,
        minutes=35,
    ),
}

LINKS = {
    "loss": "clean loss heavy-loss extreme-loss",
    "paths": "reordering model tunnel capped outage",
    "household": "ping sixteen-peers beside-tcp short-queues two-nodes",
    "long-outage": "long-outage",
    "session": "session",
    "relay": "relay",
}
LINK_FIGURES = (
    r"^(\w+): {ours} Mbit/s with (\S+%) loss, TCP \w+ {tcp}",
    r"{ours} of \S+ Mbit/s with a queue of (\d+ ms), TCP cubic {tcp}",
    r"^(\w+): {idle} ms when idle, {busy} ms",
    "^TwoNodes: {first} and {second} of",
    r"^(\w+): .* continued after {seconds} s",
    r"^Relay: (\d+ at \d+ ms): {share}% of the cap arrives, and the relay sends at most {peak}%",
    "{lossy}% of the steps are counted, and {clean}% on",
)
LIMIT_FIGURES = ("^(.+): {peak} of the cap", "^(.+): {cpu}% of a core, {memory} MB", r"^height \d+: {final_size} MB")
NODES = {
    **{
        f"mishaps/{first}": mishaps(
            f"Real nodes recover from the random mishaps of 25 seeds from {first} on, and end with one digest.",
            f"{first}:{first + 25}",
        )
        for first in range(1000, 1100, 25)
    },
    "mishaps/hour": mishaps(
        "In an hour of mishaps, no node grows by more than 4 MB of memory, two descriptors or 3 MB of disk space from "
        "the 35th minute to the 55th.",
        "1000",
        "--hour",
        minutes=65,
    ),
    "torture": Part(
        "In 50 kills of real processes, the others continue, nothing is decided without a quorum, no certificate is"
        " lost, and no peer signs conflicting statements.",
        command("driftless-measure torture --seed 7 --kills 40 --double-kills 10"),
    ),
    "crowd": Part(
        "24 processes with an encoded mean stay within a tenth of their planned traffic, and survive a killed voter.",
        command("driftless-measure crowd", r"^a (\w+ \w+) {measured} kB per slot, planned {planned}"),
        "root ip tc",
    ),
    **{
        f"homes/{name}": Part(
            "All 16 pairs of four kinds of home, and four homes that reach only the creator, follow the printed steps, "
            "restart twice and end with one digest.",
            command(f"driftless-measure homes {options}", r"^(\S+): trains after {seconds} s"),
            "root ip nft conntrack miniupnpd turnserver /dev/net/tun",
        )
        for name, options in (("near", "--stun-first"), ("distant", "--rtt=200"))
    },
    "late-friends": Part(
        "Three processes on slow links join late and are counted, and the session takes its planned time within 25%.",
        command("driftless-measure late-friends"),
        "root ip tc",
    ),
    "fast-lines": Part(
        "24 processes on unequal links elect the four fast ones, lose one of them, and end with one digest.",
        command("driftless-measure fast-lines", "seats after {election} s", "seat within {replacement} s"),
        "root ip tc",
    ),
    **{
        f"stalls/{trouble}": Part(
            "Three members keep 90% of their rate beside one that does not deliver.",
            command(f"driftless-measure stalls {trouble}", "beside it: {percent}%"),
            "root ip tc nft",
        )
        for trouble in ("paused", "blocked", "firewalled", "no-blobs", "slow", "slow-both-ways")
    },
    **{
        f"links/{name}": Part(
            "Real nodes keep the published bounds under loss, delay, outages and other traffic. It uses BBR.",
            command(f"driftless-measure links {cases}", *LINK_FIGURES),
            "root ip nft /dev/net/tun",
        )
        for name, cases in LINKS.items()
    },
    **{
        f"limits/{limit}": Part(
            "A member's limit holds.", command(f"driftless-measure limits {limit}", *LIMIT_FIGURES), "root ip"
        )
        for limit in ("cpu", "bandwidth", "pause", "disk")
    },
    "congestion": Part(
        "On 72 simulated links, TCP keeps 40% and one transfer a tenth, and 80% of the rate returns after a longer "
        "route.",
        checks.congestion,
    ),
    "shards": Part("A joiner needs little time and disk space for 1 GB of text.", checks.shards),
    "hub-layouts": Part(
        "`datasets` and Driftless read the same files of 18 repositories on a stand-in for the Hub.", checks.hub_layouts
    ),
    "dashboard": Part(
        "The dashboard works in a browser (`tests/browser/`).", checks.dashboard, "npm node chromium promtool"
    ),
}

SITES = {
    "hospitals": Part(
        "The mean accuracy is at least 0.775, also with a record-level epsilon of 8.", checks.hospitals, HEART_DISEASE
    ),
    "sites/accuracy": Part(
        "No table is more than 0.01 below a pooled linear model, and they get half of the way to boosting.",
        checks.sites,
    ),
    **{
        f"skew/{name}-{model}": Part(
            "Scripts whose sites have different classes are within 3 points of mixed rows, and their worst site within "
            "8. No split is more than a point behind FedAvg.",
            partial(checks.skew, installed or "python/tests/data", model),
            installed,
        )
        for name, installed in (("mnist", ""), ("fashion", FASHION_MNIST))
        for model in ("mlp", "cnn")
    },
    "sites/calibration": Part("Risks with noise are calibrated.", partial(checks.sites, "--private")),
    **{
        f"consortia/{first}": Part(
            "Ten made-up consortia (`python/benchmarks/consortia.py`) are within 0.02 of a pooled linear model. With "
            "noise, their mean prediction is within 15%, or they have little data and warn.",
            partial(checks.consortia, range(first, first + 10)),
        )
        for first in range(0, 40, 10)
    },
}

SCRIPTS = {
    "python": Part("The slower Python examples work.", checks.python_examples),
    "simulated-script/failures": Part(
        "The image classifier reaches 95% as 16 simulated peers with power cuts, with one digest for each seed.",
        partial(checks.simulated_script, "failures", "^first: {cuts} power cuts, accuracy {accuracy}%"),
    ),
    "simulated-script/agreement": Part(
        "As four simulated peers, the image classifier's loss and bytes are within 10% of those of real processes.",
        partial(checks.simulated_script, "agreement", "^(.+): simulated {simulated}, real {real},"),
    ),
    "simulated-script/cpu": Part(
        "Simulating the image classifier takes at most 1.3 times the CPU time of its steps and imports.",
        partial(checks.simulated_script, "cpu", r"^(\d+ peers): .* ratio {ratio}"),
    ),
    **{
        f"script-peers/{task}": Part(
            "As a mean over seeds, four scripts are worth 80% of DDP.",
            partial(engines.script_peers, f"worth --task={task} --seeds={seeds}"),
            "root ip /dev/net/tun",
            minutes=minutes,
        )
        # With three seeds, the CNN's share of DDP has a standard error of about ten points.
        for task, seeds, minutes in (("cnn", 9, 0), ("transformer", 3, 25))
    },
    **{
        f"script-peers/{task}-stability": Part(
            "Two scripts never end behind one process.",
            partial(engines.script_peers, f"stability --task={task} --jobs=3"),
            "root ip /dev/net/tun",
        )
        for task in ("cnn", "transformer")
    },
    "torchft": Part("Driftless and torchft have their published traffic and losses.", engines.torchft, "root ip tc"),
    "quantized-memory": Part(
        "LoRA on a 4-bit base through PyTorch takes at most 1.3 times PEFT's memory. It downloads SmolLM2.",
        engines.quantized_memory,
    ),
}

ENGINES = {
    **{
        f"fine-tuning/{name}": Part(
            f"The peak memory with distilgpt2 is at most a tenth above {gigabytes} GB. It downloads the model.",
            partial(checks.fine_tuning, gigabytes, *options.split()),
        )
        for name, gigabytes, options in (("lora", 0.55, "--lora=16"), ("full", 2.9, ""))
    },
    **{
        f"exchanges/{engine}": Part(
            "An exchange of 124 million parameters has its published cost.", partial(engines.exchanges, engine)
        )
        for engine in ("built-in", "script")
    },
    "quantized-loss": Part(
        "LoRA on a 4-bit base reaches PEFT's loss. It downloads SmolLM2.", engines.quantized_loss, minutes=30
    ),
    "gpu": Part(
        "Vulkan's validation layer finds no error in the GPU tests.", engines.gpu, VALIDATION_LAYER, build_unit_tests
    ),
    "gpu-self-test": Part(
        "The self-test refuses a flipped sign, a skipped tile and a zeroed output in each kernel. With cooperative "
        "matrices, 300 steps end within 0.01 of the loss in f32.",
        engines.gpu_self_test,
        "micromamba",
        build_unit_tests,
    ),
    "gpu-compilers": Part(
        "The main kernels spill no registers on RDNA3, the RTX 3060 and the M1, and the cooperative ones have matrix "
        "instructions on the first two. It runs on Debian 12.",
        engines.gpu_compilers,
        "apt-get",
        build_unit_tests,
    ),
    "gpu-start": Part(
        "A first start of GPT-2 within 5,200 MiB compiles no pipeline twice, and a second start tunes nothing.",
        gpu_start.starts,
    ),
    "gpu-memory": Part(
        "With a GPU that shares its memory, a node stays within its limit, and within 15% above the stated figure.",
        gpu_start.memory,
    ),
    "gpu-lora": Part("A LoRA step takes at most 0.8 of a full step's time.", engines.gpu_lora),
    "pytorch-speed": Part("One thread is no slower than PyTorch. It downloads SmolLM2.", engines.against_pytorch),
    "pytorch-session": Part(
        "On a CPU without bfloat16, a default session through PyTorch has at least half of the built-in engine's "
        "speed, and ends at its loss.",
        engines.session_through_pytorch,
    ),
    "threads": Part(
        "Two threads are 1.8 times as fast as one, and task times predict 10 times on 16 cores.",
        engines.threads,
        build=build_unit_tests,
    ),
    "bf16": Part("With bfloat16, 300 steps end within 0.01 of the loss in f32.", engines.bf16, build=build_unit_tests),
}

PACKAGING = {
    "dependencies": Part(
        "`cargo deny` accepts the dependencies' licences and sources.",
        partial(run, "cargo deny check bans licenses sources", folder=ROOT),
        "cargo-deny",
    ),
    "macos": Part("The workspace and its tests pass `cargo check` for Apple silicon.", macos_check.check, "micromamba"),
    "release": Part(
        "The release builds, its programs need no glibc above 2.28, and the commands that install it and begin each"
        " guide work.",
        checks.release,
        "uv objdump",
        checks.build_release,
    ),
}

PARTS = PROMISES | SIMULATIONS | PAPERS | WORTH | NODES | SITES | SCRIPTS | ENGINES | PACKAGING
