"""What a seed draws. It fixes neither the keys nor the timing of threads."""

import math
import random
from dataclasses import dataclass, replace

from .kinds import KINDS, Kind

# For each layout, the creator's router and those that the others may have.
LAYOUTS = {
    "public": ("none", ["none"]),
    "upnp": ("upnp", ["none", "upnp", "plain", "carrier"]),
    "replies": ("plain", ["plain"]),
    "relay": ("carrier", ["plain", "carrier"]),
    "ipv6": ("ipv6", ["ipv6"]),
}
# How a router of the kind `upnp` opens ports. `gateway` has the last four.
FORWARDINGS = ["usual", "pcp", "firewalled", "no-lease", "no-repeats", "idle-service", "idle-access-point"]
# A node has one of these at a time.
OF_A_PROCESS = ["kill", "kill", "stutter", "interrupt", "sleep", "pause", "offline", "cap", "read", "blackout"]
OF_A_MEMBER = ["leave", "revoke"]
# These overlap with a node's other mishaps.
OF_THE_SURROUNDINGS = ["unplug", "outage", "disk", "disk", "address", "lag", "router", "relay"]
OF_A_HOME = ["reboot", "reboot", "lan", "ipv6"]
# These happen to the node that is the owner at that time.
OF_THE_OWNER = ["rollback", "best", "rate", "typo", "period", "hold"]
RESTARTS = {"kill", "stutter", "interrupt", "blackout", "leave"}
DRILLS = ["old_copy", "lost_quorum"]
HOUR = 3600


@dataclass(frozen=True)
class Machine:
    router: str
    # Its uplink's delay and the duration of a step, in seconds.
    delay: float
    step: float
    is_candidate: bool = False
    is_follower: bool = False
    # Its process is never restarted, which would hide a leak.
    is_watched: bool = False
    forwarding: str = "usual"


@dataclass(frozen=True)
class Mishap:
    at: float
    name: str
    node: int
    seconds: float
    # A number in [0, 1), for whatever else is to be chosen.
    choice: float


@dataclass(frozen=True)
class Plan:
    kind_name: str
    layout: str
    # The first one creates the session.
    machines: list[Machine]
    creator_only_votes: bool = False
    somebody_misses_the_end: bool = False
    mishaps: tuple[Mishap, ...] = ()
    # After all of those, the creator gets a new public `address`, or one in its `lan`.
    creators_move: str | None = None
    # One of `drills`, once the session has recovered.
    drill: str | None = None

    @property
    def all_keep_pace(self) -> bool:
        """Whether each round should count all members. The work of a slower one may span several rounds."""
        return len({machine.step for machine in self.machines}) == 1 and "fedcompass" not in self.kind.flags

    @property
    def needs_replies(self) -> bool:
        return self.layout in ("replies", "ipv6")

    @property
    def kind(self) -> Kind:
        return KINDS[self.kind_name]

    def allows(self, name: str, node: int) -> bool:
        """Whether this mishap can happen to this node, and the manual promises that the session recovers by itself."""
        machine = self.machines[node]
        if name in self.kind.without.split() or (machine.is_watched and name in RESTARTS):
            return False
        match name:
            case "leave" | "revoke":
                return node >= (2 if "{keys}" in self.kind.flags else 1) and not machine.is_follower
            case "handover" | "flip" | "script_crash":
                return not machine.is_follower
            case "trainer_kill" | "trainer_freeze" | "trainer_starve":
                return self.kind.uses_pytorch(node) and not machine.is_follower
            case "address":
                # Without a bootstrap node, one end of a connection must stay reachable where it was.
                return self.layout == "relay" or (node > 0 and self.layout != "replies")
            case "lan":
                return machine.router != "none" and self.allows("address", node)
            case "ipv6":
                return machine.router == "ipv6"
            case "reboot":
                return machine.router == "upnp"
            case "lag":
                return machine.delay > 0
            case "router":
                return machine.router != "none"
            case "relay":
                return self.layout == "relay"
            case "offline":
                # It ends a script's loop.
                return not self.kind.is_script
        return True

    def __str__(self) -> str:
        traits = [name for name in ("creator_only_votes", "somebody_misses_the_end") if getattr(self, name)]
        traits += [f"the creator moves by {self.creators_move}"] * bool(self.creators_move)
        traits += [f"the drill {self.drill}"] * bool(self.drill)
        lines = [f" n{number} {machine}" for number, machine in enumerate(self.machines)]
        lines += [f"{number:3} {mishap}" for number, mishap in enumerate(self.mishaps)]
        return "\n".join([", ".join([self.kind_name, self.layout, *traits]), *lines])


def draw_machines(draw: random.Random, kind: Kind, layout: str) -> list[Machine]:
    first, others = LAYOUTS[layout]
    count = max(kind.min_nodes, 3 if layout == "relay" else draw.choice([3, 3, 4, 4, 4, 5]))
    have_delays, stand = draw.random() < 0.5, draw.random() < 0.8 and kind.has_elections
    machines = [
        Machine(
            router,
            delay=draw.choice([0.01, 0.04, 0.1]) * have_delays,
            step=round(draw.choice([0.8, 1, 1.2]) * kind.step, 2),
            is_candidate=stand,
        )
        for router in [first, *draw.choices(others, k=count - 1)]
    ]
    if count > kind.min_nodes and draw.random() < 0.3:
        machines[-1] = replace(machines[-1], is_follower=True, is_candidate=False)
    return machines


def draw_mishaps(draw: random.Random, plan: Plan, seconds: float, mean_gap: float) -> list[Mishap]:
    names = [*OF_A_PROCESS, *OF_A_MEMBER, *OF_THE_SURROUNDINGS, *OF_THE_OWNER, "handover", *2 * plan.kind.also.split()]
    possible = [(name, node) for name in names for node in range(len(plan.machines)) if plan.allows(name, node)]
    lengths = [length for length in (0.1, 0.5, 2, 6, 14, 25) if length <= max(0.1, seconds / 2)]
    mishaps, at = [], 0.0
    while (at := round(at + draw.expovariate(1 / mean_gap), 1)) < seconds:
        (name, node), length = draw.choice(possible), draw.choice(lengths)
        mishaps.append(Mishap(at, name, node, length, draw.randrange(100) / 100))
        # People react to trouble.
        reaction = draw.choice(["kill", "interrupt", "offline", "cap"])
        if name in OF_THE_SURROUNDINGS and draw.random() < 0.5 and plan.allows(reaction, node):
            mishaps.append(Mishap(round(at + length / 4, 1), reaction, node, 2, draw.randrange(100) / 100))
    return mishaps


def vary_homes(draw: random.Random, plan: Plan, seconds: float) -> Plan:
    """Gives a plan unusual routers, and the mishaps of a week behind them."""

    def vary(machine: Machine) -> Machine:
        if machine.router == "upnp":
            return replace(machine, forwarding=draw.choice(FORWARDINGS))
        return replace(machine, router=draw.choice(["plain", "shifted"])) if machine.router == "plain" else machine

    moves = {"public": ["address", None, None], "upnp": ["address", "lan", None]}.get(plan.layout, [None])
    plan = replace(plan, machines=[*map(vary, plan.machines)], creators_move=draw.choice(moves))
    if plan.layout != "public" or draw.random() < 0.5:
        plan = replace(plan, machines=[replace(machine, step=plan.kind.step) for machine in plan.machines])
    possible = [(name, node) for name in OF_A_HOME for node in range(len(plan.machines)) if plan.allows(name, node)]
    more = [
        Mishap(round(draw.uniform(0, seconds), 1), name, node, min(draw.choice([2, 14, 25]), seconds / 2), 0)
        for name, node in draw.sample(possible, min(len(possible), math.ceil(seconds / 20)))
    ]
    return replace(plan, mishaps=(*plan.mishaps, *more))


def draw_plan(seed: int, seconds: float) -> Plan:
    """A plan whose mishaps begin within this time. Consecutive seeds go through all kinds."""
    draw, name = random.Random(seed), list(KINDS)[seed % len(KINDS)]
    kind = KINDS[name]
    # The Python package does not pass on the event that has a joiner's reply.
    layout = draw.choice(3 * ["public"] + 2 * ["upnp"] + ["relay"] + ["replies"] * (not kind.is_script))
    homes = random.Random(f"homes {seed}")
    if layout == "public" and not kind.is_script:
        layout = homes.choice(["public", "public", "upnp", "ipv6"])
    plan = Plan(
        name,
        layout,
        draw_machines(draw, kind, layout),
        creator_only_votes=draw.random() < 0.3 and not kind.is_private,
        somebody_misses_the_end=draw.random() < 0.3 and kind.creator_stays,
        # Drills read a node's events, which a script does not pass on. A copied folder forfeits its privacy budget.
        drill=None if kind.is_script or kind.has_budget else DRILLS[seed // len(KINDS) % len(DRILLS)],
    )
    late = [Mishap(0, "late", len(plan.machines) - 1, round(draw.uniform(0, seconds), 1), 0)] * (draw.random() < 0.5)
    plan = replace(plan, mishaps=(*late, *draw_mishaps(draw, plan, seconds, mean_gap=4)))
    plan = vary_homes(homes, plan, seconds)
    # An exact fit ends by itself, soon after the mishaps.
    return replace(plan, somebody_misses_the_end=False, creators_move=None, drill=None) if kind.is_exact else plan


def draw_hour(seed: int, seconds: float) -> Plan:
    """Four candidates, of which the creator and one member run from the start to the end."""
    machines = [Machine("none", 0.02 * (node % 2), 1, is_candidate=True, is_watched=node < 2) for node in range(4)]
    plan = Plan("text", "public", machines)
    return replace(plan, mishaps=tuple(draw_mishaps(random.Random(seed), plan, seconds, mean_gap=12)))
