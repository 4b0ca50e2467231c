"""The course of one seed, inside its namespaces and its folder."""

import asyncio
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from . import checks, drills, exact, of_machines, of_owners, usage
from .node import Object
from .plan import OF_A_HOME, OF_THE_SURROUNDINGS, Mishap, Plan
from .session import Session
from .waiting import Complaint, clock, expect, tell

# This is longer than a node waits for absent members before it exits.
ABSENCE_AT_THE_END = 45
# The time in which a node notices that its connections are dead, and dials again.
SEARCH = 25


async def happen(session: Session, mishap: Mishap) -> None:
    await asyncio.sleep(mishap.at)
    node = session.nodes[mishap.node]
    if act := getattr(of_owners, mishap.name, None):
        lock = session.steering
    else:
        act = getattr(of_machines, mishap.name)
        lock = node.surroundings if mishap.name in OF_THE_SURROUNDINGS + OF_A_HOME else node.busy
    async with lock:
        tell(f"{mishap} begins")
        if lock is node.busy and mishap.name != "late":
            node.expect_life()
        await act(session, node, mishap)
        tell(f"{mishap.name} of {node} has healed")


async def gather_members(session: Session) -> None:
    late = {mishap.node for mishap in session.plan.mishaps if mishap.name == "late"}
    early = [node for node in session.nodes if node.number not in late]
    await asyncio.gather(*map(session.join, early[1:]))
    if not (late and session.kind.is_exact):
        await checks.take_part(early, 1, "before any mishap")
    if session.plan.creator_only_votes:
        await session.creator.ask("pause")
        session.creator.only_votes = True


async def recover(session: Session) -> None:
    if session.creator.only_votes:
        await session.creator.ask("resume")
        session.creator.only_votes = False
    await session.settle()
    await checks.take_part(session.nodes, 2, "after the mishaps")


async def move_creator(session: Session) -> None:
    """The members that the creator has not found soon afterwards join again with a new invitation."""
    creator, *members = session.nodes
    tell(f"the creator moves by {session.plan.creators_move}")
    (creator.home.renumber if session.plan.creators_move == "address" else creator.home.renumber_lan)()
    await asyncio.sleep(SEARCH)
    found = await creator.field("paths")
    for node in (node for node in members if node.key not in found):
        tell(f"{node} gets a new invitation")
        await node.interrupt()
        await session.invite(node)
        await session.join(node)


async def admit_friend(session: Session, healed: float) -> None:
    """A new friend joins with a new invitation, takes part and leaves."""
    friend = session.new_friend()
    await session.invite(friend)
    await session.join(friend)
    expect(clock() < healed + checks.RECOVERY, f"a new friend has joined only after {clock() - healed:.0f} s")
    await checks.take_part([friend], 1, "as a new friend")
    await friend.ask("leave --yes")
    await friend.expect_exit("leave")


async def end(session: Session) -> None:
    creator, *members = session.nodes
    absent = next(node for node in reversed(members) if node is not session.owner)
    await session.owner.ask(f"change --yes --end={await session.owner.field('tokens') + 50}")
    if session.plan.somebody_misses_the_end:
        await absent.kill()
        await asyncio.sleep(ABSENCE_AT_THE_END)
        expect(creator.exit_code is None, "the creator has not stayed online for a member that missed the end")
        await absent.start()
    for node in members:
        await node.expect_exit("the end")
    if session.kind.creator_stays:
        expect(creator.exit_code is None, "the creator has not stayed online after the end")
        await creator.interrupt()
    await creator.expect_exit("the end")


async def go_on_and_end(session: Session, figures: Object) -> None:
    healed = clock()
    await recover(session)
    figures["seconds_to_recover"] = round(clock() - healed)
    if session.plan.creators_move:
        healed = clock()
        await move_creator(session)
    await asyncio.gather(admit_friend(session, healed), checks.all_are_counted(session, healed))
    await checks.paths_are_shown(session)
    await checks.validation_is_pooled(session)
    if drill := session.plan.drill:
        await getattr(drills, drill)(session)
        await checks.take_part(session.nodes, 1, f"after the drill {drill}")

    tell("the owner ends the session")
    await end(session)
    await checks.has_learned(session, await checks.one_outcome(session))
    for node in session.nodes:
        await checks.budget_holds(session, node)
        await checks.rows_suffice(session, node)


async def live(session: Session, seed: int, seconds: float, figures: Object) -> None:
    await session.create(seed)
    await gather_members(session)
    sampled = session.nodes * any(machine.is_watched for machine in session.plan.machines)
    async with session.tasks:
        watches = {node.name: session.tasks.create_task(usage.watch(node, seconds)) for node in sampled}
        for mishap in session.plan.mishaps:
            session.tasks.create_task(happen(session, mishap))
    figures["usage"] = {name: watch.result() for name, watch in watches.items()}
    await (exact.end(session) if session.kind.is_exact else go_on_and_end(session, figures))
    figures["blocks"] = checks.records_agree(session)
    chains = [[block for block in await node.ask("history") if block["event"] == "height"] for node in session.nodes]
    checks.certificates_are_kept(session.nodes, chains)
    checks.nothing_is_signed_twice(session.nodes, chains, is_asynchronous="fedcompass" in session.kind.flags)
    leaks = [f"{name}'s {leak}" for name, sixths in figures["usage"].items() for leak in usage.leaks(sixths)]
    expect(not leaks, "; ".join(leaks))


def texts_of(error: BaseException) -> Iterator[str]:
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from texts_of(inner)
    else:
        yield str(error)


async def run(plan: Plan, seed: int, seconds: float) -> None:
    """Writes `result.json`. After a complaint, it also keeps each node's status and data folder."""
    tell(str(plan))
    session = Session(plan)
    result: Object = {"complaints": []}
    try:
        await live(session, seed, seconds, result)
    except* Complaint as complaints:
        result["complaints"] = list(texts_of(complaints))
        tell("\n".join(result["complaints"]))
        for node in session.nodes:
            Path(f"{node}.status").write_text(json.dumps(await node.status(), indent=1))
            subprocess.run(["cp", "-a", node.name, f"{node}.kept"])
    result |= {"seconds": round(clock()), "cpu_seconds": round(usage.cpu_seconds(), 1)}
    Path("result.json").write_text(json.dumps(result))
