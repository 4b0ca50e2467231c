"""The kinds of session, and their data. The models are tiny, since the mishaps and not the training are tested."""

import random
import subprocess
from dataclasses import dataclass
from pathlib import Path

from needs import ROOT

TEXT = "--data=text.txt --model=gpt:1-2-16-16 --learning-rate=0.01 --batch=16"
# All sessions run until the owner ends them. If they have an end of their own, that is far away.
ENDLESS_TEXT = f"{TEXT} --tokens=100k --forever"
TABLE = "--data=rows0.csv --model=mlp:8 --batch=16 --tokens=100k"
# With a short schedule, the sites validate often. All but the owner may leave, so one site must be enough.
PRIVATE = "--private --min-sites=1"
SITES = f"--data=rows0.csv --model=mlp:8 --batch=16 {PRIVATE} --tokens=5k --stop-at=100k"
SCRIPT = "--stop-at=100k"
EPSILON = 8
# The rows of a script's site, the batch size of all sites, and the rows that they require, which are those of a round.
ROWS, BATCH, REQUIRED_ROWS = 512, 16, 80
MOST_SITES = 5
PLANNED_LINK = "1Mbit"
ENGINE = "--threads=1 --device=cpu"


@dataclass(frozen=True)
class Kind:
    # The flags of `new`, in which {keys} stands for the first two nodes, and {sites} for the number that train.
    flags: str
    # The flags of each site's `new` or `join`.
    site_flags: str = ""
    is_script: bool = False
    min_nodes: int = 3
    has_elections: bool = True
    # Mishaps that need a setting which this kind does not have.
    without: str = ""
    # Mishaps that only some kinds have.
    also: str = ""
    # About how many seconds a step is made to take. Most of the CPU time goes into blocks, so they are seconds apart.
    step: float = 0.5
    # A line of the manifest, for a setting that has no flag.
    manifest: str = ""

    @property
    def creator_stays(self) -> bool:
        """Whether the creator stays online after the end."""
        return "--stop-at" not in self.flags

    def uses_pytorch(self, node: int) -> bool:
        """Whether this node starts the package's trainer. Its peers use the built-in engine."""
        return "trainer_kill" in self.also and node % 2 == 1

    @property
    def is_exact(self) -> bool:
        return "--model=linear" in self.flags

    @property
    def is_private(self) -> bool:
        return "--private" in self.flags

    @property
    def requires_rows(self) -> bool:
        return self.is_exact or (self.is_private and "--period=5" in self.flags and not self.has_budget)

    @property
    def has_own_tables(self) -> bool:
        return self.is_private and not self.is_script

    @property
    def is_text(self) -> bool:
        return "text.txt" in self.flags

    @property
    def has_budget(self) -> bool:
        return "--privacy-budget" in self.site_flags

    @property
    def bandwidth(self) -> str | None:
        """The links are as slow as the session was planned for."""
        return PLANNED_LINK if "--peer-up" in self.flags else None


KINDS = {
    # After a short absence, a node catches up from a snapshot, which leaves a gap in its chain.
    "text": Kind(ENDLESS_TEXT, also="wreck", step=2, manifest="snapshot_every = 4"),
    "lora": Kind("--data=text.txt --from=base --lora=2 --tokens=1M --learning-rate=0.01 --batch=16", step=2),
    "sites": Kind(f"{SITES} --period=5", also="wreck"),
    "masks": Kind(f"{SITES} --secure-aggregation --period=5", min_nodes=4, step=0.75),
    "script": Kind(SCRIPT, is_script=True, also="script_crash flip", step=1),
    "encoded": Kind(f"{TEXT} --tokens=1M --aggregation=encoded-mean --peers=8", step=2),
    "named-voters": Kind(f"{ENDLESS_TEXT} --committee=named:{{keys}}", has_elections=False, also="typo", step=2),
    "co2": Kind(f"{ENDLESS_TEXT} --method=co2 --period=5"),
    "ef21": Kind(f"{TABLE} --method=ef21 --period=5 --gamma=0.1", without="rate typo period"),
    "spsa": Kind(f"{TABLE} --method=spsa", without="rate typo period", step=2, manifest="batch_steps = 4"),
    "fedcompass": Kind(f"{SITES} --method=fedcompass --period=20", has_elections=False, without="period"),
    "script-sites": Kind(f"{SCRIPT} {PRIVATE} --period=5", is_script=True, also="script_crash"),
    "table": Kind(f"{TABLE} --period=5"),
    "budget": Kind(
        f"--data=rows0.csv {PRIVATE} --batch=16 --period=5 --stop-at=30k",
        f"--privacy-budget={EPSILON} --privacy-unit=record",
    ),
    "exact": Kind(
        "--data=rows0.csv --private --model=linear --min-sites={sites}",
        without="leave revoke handover rollback best rate typo period hold",
        # Its rounds outlast the mishaps.
        step=4,
    ),
    "planned-link": Kind(f"{ENDLESS_TEXT} --peer-up={PLANNED_LINK} --peer-down={PLANNED_LINK}", step=2),
    "script-masks": Kind(
        f"{SCRIPT} --private --period=5 --secure-aggregation",
        is_script=True,
        min_nodes=4,
        also="script_crash",
        step=0.75,
    ),
    "pytorch": Kind(ENDLESS_TEXT, also="trainer_kill trainer_freeze trainer_starve", step=2),
}


def write_table(name: str, length: int) -> None:
    draw = random.Random(name)
    rows = ([round(draw.gauss(0, 1), 2) for _ in range(3)] for _ in range(length))
    lines = (f"{a},{b},{c},{int(a - b + c / 2 + draw.gauss(0, 0.5) > 0)}\n" for a, b, c in rows)
    Path(name).write_text("a,b,c,label\n" + "".join(lines))


def write_data(kind: Kind, sites: int) -> None:
    """Writes the files that the flags name into the working directory, and `unseen.csv`, which no node reads."""
    Path("text.txt").write_bytes((ROOT / "compute/data/tinyshakespeare.txt").read_bytes()[:50_000])
    write_table("unseen.csv", 200)
    for site in range(sites):
        # About a tenth is held out, and a site reports on that only if it has the required rows.
        usual = 20 * REQUIRED_ROWS if kind.requires_rows else 1000
        # The number of rows in an exact sum then says which sites it covers.
        write_table(f"rows{site}.csv", REQUIRED_ROWS << site if kind.is_exact else usual)
    if "--from=base" in kind.flags:
        for words in f"new base {TEXT} --stop-at=2000 {ENGINE} --no-upnp", "export --out=base":
            subprocess.run(["driftless", "--dir=pretraining", *words.split()], check=True)
