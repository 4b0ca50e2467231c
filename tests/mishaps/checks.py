"""What must hold after the mishaps have healed, and at the session's end."""

import array
import asyncio
import json
from pathlib import Path

from .kinds import BATCH, EPSILON, MOST_SITES, REQUIRED_ROWS, ROWS
from .node import Node, Object
from .session import Session
from .waiting import TIMEOUT, clock, expect, tell, until

# Only an old copy of a folder justifies a line with these words.
BARRED = "signs nothing more"
# No mishap justifies these words in a log.
ALARMS = ["panicked", "Traceback", "is in use", "has forked", "training stopped", "ignoring the checkpoint"]
ALARMS += ["equivocated", "the certified block at height", "rebuilding the state", BARRED]
# Only a wrecked model justifies these.
SIGNS_OF_DAMAGE = ["far longer"]
# The script's gradients are below 10, unless its weights are damaged.
MAX_SECOND_MOMENT = 100
# Within this many seconds of the last mishap, a new friend can join, and ten good rounds begin.
RECOVERY = 120


async def take_part(nodes: list[Node], times: int, occasion: str) -> None:
    """Waits until each node has been credited this many times, or has followed as many blocks if it does not train."""
    head = max([(await node.status()).get("height", 0) for node in nodes])

    async def takes_part(node: Node) -> None:
        field, seen = "height" if node.machine.is_follower or node.only_votes else "own_tokens", set()

        async def has_advanced() -> bool:
            node.expect_life()
            status = await node.status()
            # A node that catches up only learns of its earlier credit.
            if field in status and status["height"] >= head:
                seen.add(status[field])
            return len(seen) > times

        await until(f"{node} takes part {occasion}", has_advanced, 1)

    await asyncio.gather(*map(takes_part, nodes))


async def all_are_counted(session: Session, healed: float) -> None:
    """Each member is counted in nine of ten consecutive rounds, which begin in time."""
    if not session.plan.all_keep_pace:
        return
    first = last = await session.creator.field("height")
    while True:
        await asyncio.sleep(5)
        if clock() < healed + RECOVERY:
            last = await session.creator.field("height")
        blocks = [block for block in await session.creator.ask("history") if block.get("height", 0) > first]
        rounds = [(block["height"], slot) for block in blocks for slot in block["closed"] if slot["stream"] == 0]
        members = [{one["member"] for one in slot["counted"]} for _, slot in rounds]
        for start in (start for start in range(len(rounds) - 9) if rounds[start][0] <= last):
            counts = [sum(node.key in keys for keys in members[start:][:10]) for node in session.trainers]
            if min(counts) >= 9:
                return tell(f"ten rounds from height {rounds[start][0]} on have counted the members {counts} times")
        may_come = sum(height > last for height, _ in rounds) < 10 and clock() < healed + RECOVERY + TIMEOUT
        counts = [sum(node.key in keys for keys in members) for node in session.trainers]
        expect(
            may_come, f"no ten of {len(rounds)} rounds have counted each member nine times; in all they have {counts}"
        )


async def paths_are_shown(session: Session) -> None:
    """Each member says that its data goes through the relay, if that is its only path to the creator."""

    async def all_say_so() -> bool:
        paths = [(await node.field("paths")).get(session.creator.key) for node in session.nodes[1:]]
        return set(paths) == {"relayed"}

    if session.plan.layout == "relay":
        await until("each member shows a relayed path", all_say_so, 1)


async def validation_is_pooled(session: Session) -> None:
    """Every site gets a validation result that covers all sites. With a privacy budget, they send none."""
    if not session.kind.is_private or session.kind.has_budget:
        return
    waiting = list(session.trainers)

    async def all_have_it() -> bool:
        for node in list(waiting):
            result = (await node.field("summary"))["result"]
            if result and result["sites"] == len(session.trainers):
                waiting.remove(node)
        return not waiting

    await until("each site has a validation result from all sites", all_have_it, 1)


async def budget_holds(session: Session, node: Node) -> None:
    """Neither a crash nor a rollback refunds or exceeds a privacy budget."""
    if not session.kind.has_budget or node not in session.trainers:
        return
    *updates, audit = await node.ask("audit")
    epsilon = audit["epsilon"] or 0
    expect(node.epsilon <= epsilon <= EPSILON, f"the epsilon of {node} has gone from {node.epsilon} to {epsilon}")
    expect(epsilon or not updates, f"{node} has sent updates without charging them")
    expect(not audit["metrics"], f"{node} has sent metrics in spite of its budget")
    node.epsilon = epsilon


async def rows_suffice(session: Session, node: Node) -> None:
    """No update that this node has received covers fewer rows than the sites require."""
    if not session.kind.requires_rows:
        return
    slots = [slot for block in await node.ask("history") for slot in block.get("closed", [])]
    steps = [counted["steps"] for slot in slots for counted in slot["counted"]]
    expect(all(BATCH * one >= REQUIRED_ROWS for one in steps), f"{node} has counted updates of {set(steps)} steps")
    if not session.kind.is_script or "--secure-aggregation" in session.kind.flags:
        return
    # The statistics are a fragment of their own, also in updates that no block has counted.
    covered = []
    for other in (other for other in session.trainers if other is not node):
        roots = [one["root"] for one in await other.ask("audit") if one.get("bytes") == 4 * MOST_SITES * ROWS]
        for path in (path for root in roots if root for path in Path(node.name).glob(f"sessions/*/blobs/{root}")):
            # After a missed round, an update also has the other sites' markers.
            own = array.array("f", path.read_bytes())[other.number * ROWS :][:ROWS]
            covered.append(sum(value < -0.5 for value in own))
    expect(bool(covered) or node is not session.creator, f"{node} has stored no markers")
    expect(all(rows >= REQUIRED_ROWS for rows in covered), f"{node} has received updates of {sorted(covered)} rows")


async def one_outcome(session: Session) -> str:
    """All folders replay to one digest, which is returned, and the owner's latest commands hold."""
    replays = [(await node.ask("verify --replay"))[-1] for node in session.nodes]
    digests: set[str] = {replay["digest"] for replay in replays}
    expect(len(digests) == 1, f"the final digests differ: {digests}")
    # To ask for a session's own value withdraws a change that is still waiting, and records none.
    made: Object = {"learning_rate": 1_000_000, "period": 5 if "--period=5" in session.kind.flags else None}
    made |= {one["change"]: one.get("value") for one in replays[0]["changes"]}
    for name in session.wanted.keys() & {"learning_rate", "period", "rollback"}:
        wanted, found = session.wanted[name], made.get(name)
        if name == "rollback":
            wanted, found = wanted["height"], found and found["height"]
        expect(found == wanted, f"the owner has last asked for the {name} {wanted}, but got {found}")
    return digests.pop()


async def has_learned(session: Session, digest: str) -> None:
    """A rollback may undo nearly all training, so the bound is the untrained model."""
    if session.kind.is_script:
        for node in session.trainers:
            file = Path(f"{node}.result")
            expect(file.exists(), f"the script of {node} has ended before the session")
            result = json.loads(file.read_text())
            expect(result["digest"] == digest, f"the script of {node} does not have the final model")
            expect(result["second_moment"] < MAX_SECOND_MOMENT, f"the optimizer of {node} is still damaged: {result}")
        first, last = result["losses"]
    else:
        first, last = session.untrained_loss, await session.loss(session.creator)
    tell(text := f"the loss has gone from {first:.3f} to {last:.3f}")
    expect(last < first, text)


def records_agree(session: Session) -> int:
    """No log has an alarm, and no height has two digests. Returns the last height."""
    digests: dict[int, str] = {}
    alarms = ALARMS + SIGNS_OF_DAMAGE * (not session.damaged_until)
    for node in session.nodes:
        for line in node.log().splitlines():
            is_expected = node is session.restored and BARRED in line
            expect(is_expected or not any(alarm in line for alarm in alarms), f"{node} has logged: {line}")
        for height, digest in node.certificates():
            expect(digests.setdefault(height, digest) == digest, f"{node} has another digest at height {height}")
    return max(digests)


def certificates_are_kept(nodes: list[Node], chains: list[list[Object]]) -> None:
    """The folders have one block at each height, and every reported height is among them unless the chain is cut."""
    blocks: dict[int, Object] = {}
    for node, chain in zip(nodes, chains, strict=True):
        for block in chain:
            known = blocks.setdefault(block["height"], block)
            expect(known["block"] == block["block"], f"{node} has stored another block at height {block['height']}")
    for node in nodes:
        for height, digest in node.certificates():
            is_kept = height < chains[0][0]["height"] or blocks.get(height, {}).get("digest") == digest
            expect(is_kept, f"no folder has the certificate that {node} has reported for height {height}")


def nothing_is_signed_twice(nodes: list[Node], chains: list[list[Object]], is_asynchronous: bool) -> None:
    """A key has one update for each slot, which is counted at most once, and no block convicts it of two statements."""
    roots: dict[tuple[str, int, int], str] = {}
    for node in nodes:
        for update in node.events("announced"):
            signed = (node.key, update["stream"], update["ordinal"])
            expect(roots.setdefault(signed, update["root"]) == update["root"], f"two updates were signed for {signed}")
    heights: dict[tuple[str, int, int], int] = {}
    for block in (block for chain in chains for block in chain):
        expect(not block["convicted"], f"block {block['height']} convicts {block['convicted']}")
        for slot, update in ((closed, one) for closed in block["closed"] for one in closed["counted"]):
            signed, root = (update["member"], slot["stream"], slot["slot"]), update["root"]
            # A folder may lack the members before its snapshot.
            if not update["member"]:
                continue
            # An asynchronous member numbers its updates by itself.
            is_announced = is_asynchronous or not root or roots.setdefault(signed, root) == root
            expect(is_announced, f"another update was counted for {signed}")
            expect(heights.setdefault(signed, block["height"]) == block["height"], f"{signed} was counted twice")
