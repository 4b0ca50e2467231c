"""The mishaps in which the owner changes the session."""

import asyncio
from pathlib import Path

from .node import Node
from .plan import Mishap
from .session import Session
from .waiting import expect, tell, until

SAME_RATE = "that is the learning rate already"
REPLACED = "a later command has replaced"
# A kept state may be deleted between `status` and `change`.
NO_ROLLBACK = ("is not in this folder", "has just been rolled back")
NO_BEST = ("no best state", "the latest state is the best one", "cannot tell which state is best", "that choice")
# The nodes choose the best state on other data than ours. This is a share of the untrained model's loss.
LOSS_TOLERANCE = 0.1


async def rate(session: Session, node: Node, mishap: Mishap) -> None:
    async with session.at_the_owner():
        await session.change(f"--learning-rate={50 + int(100 * mishap.choice)}%", SAME_RATE)


async def typo(session: Session, node: Node, mishap: Mishap) -> None:
    """While its link is down, the owner gives a wrong rate, and then the former one."""

    async def has_arrived() -> bool:
        pending = (await owner.status()).get("pending_changes", [])
        return mistake.done() or any(change.get("value") == 1_600_000 for change in pending)

    former = session.wanted.get("learning_rate", 1_000_000)
    async with session.at_the_owner() as owner, owner.surroundings:
        with owner.home.unplugged():
            mistake = session.tasks.create_task(session.order(owner, "change --learning-rate=160%", REPLACED))
            await until("the wrong rate has arrived", has_arrived)
            await session.change(f"--learning-rate={former / 10_000}%", SAME_RATE)
        await mistake
    session.wanted["learning_rate"] = former


async def period(session: Session, node: Node, mishap: Mishap) -> None:
    async with session.at_the_owner():
        steps = (5 if "--period" in session.kind.flags else 2) + int(2 * mishap.choice)
        await session.change(f"--period={steps}", "that is the period already", "more tokens than the manifest allows")


async def hold(session: Session, node: Node, mishap: Mishap) -> None:
    await session.insist("--pause")
    await asyncio.sleep(mishap.seconds)
    await session.insist("--resume")


async def rollback(session: Session, node: Node, mishap: Mishap) -> None:
    async with session.at_the_owner() as owner:
        kept = (await owner.status()).get("kept_heights", [])
        if heights := [height for height in kept if height > session.damaged_until][-2:]:
            await session.change(f"--rollback={heights[int(mishap.choice * len(heights))]}", *NO_ROLLBACK)


async def best(session: Session, node: Node, mishap: Mishap) -> None:
    """`--rollback best` never leads to a model that is worse than the latest one."""
    async with session.at_the_owner() as owner:
        if session.kind.is_script:
            await session.change("--rollback=best", *NO_BEST)
            return
        before = await session.loss(owner)
        if await session.change("--rollback=best", *NO_BEST):
            await expect_target(session, before)


def is_no_worse(session: Session, loss: float, known_loss: float) -> bool:
    return loss <= known_loss + LOSS_TOLERANCE * session.untrained_loss


async def expect_target(session: Session, known_loss: float) -> None:
    """The latest rollback leads to a state that is no worse than a known one."""
    height = session.wanted["rollback"]["height"]
    loss = await session.loss(session.owner, f"--height={height}")
    tell(text := f"`--rollback best` chose height {height} with a loss of {loss:.3f}, beside one of {known_loss:.3f}")
    expect(is_no_worse(session, loss, known_loss), text)


async def wreck(session: Session, node: Node, mishap: Mishap) -> None:
    """A far too high rate does its damage, and the owner then gets the best state back, whatever happened meanwhile."""
    await session.settle()
    async with session.at_the_owner() as owner:
        if not (await owner.status()).get("best_height"):
            return
        before = await session.loss(owner, "--best")
        if not await session.change("--learning-rate=3000% --yes"):
            return
    await asyncio.sleep(5 + mishap.seconds)
    await session.insist("--pause --learning-rate=100%")
    await session.settle()
    async with session.at_the_owner() as owner, owner.surroundings:
        if await session.change("--rollback=best", *NO_BEST):
            await expect_target(session, before)
        else:
            loss = await session.loss(owner)
            expect(is_no_worse(session, loss, before), f"there is no way back from a loss of {loss} to {before}")
        session.damaged_until = await owner.field("height")
    await session.insist("--resume")


async def flip(session: Session, node: Node, mishap: Mishap) -> None:
    """Faulty memory makes some of a script's weights huge, and so its optimizer's state. The owner rolls back."""
    await session.settle()
    height = await session.owner.field("height")
    order = Path(f"{node}.flip")
    order.touch()
    await asyncio.sleep(3 * node.machine.step)
    order.unlink(missing_ok=True)
    await session.insist(f"--rollback={height}")
    await session.settle()
    session.damaged_until = await session.owner.field("height")


async def revoke(session: Session, node: Node, mishap: Mishap) -> None:
    if node is session.owner:
        return
    async with session.at_the_owner() as owner:
        answer = await session.order(owner, f"revoke {node.key}", "quorum")
    if answer:
        await asyncio.sleep(mishap.seconds)
        for key in [*answer[-1]["closed_invitations"], node.key]:
            await session.insist(f"--unban={key}")


async def handover(session: Session, node: Node, mishap: Mishap) -> None:
    async def has_taken_over() -> bool:
        return bool((await node.status()).get("owner") == node.key)

    if node is session.owner:
        return
    async with node.busy, session.at_the_owner() as former:
        node.expect_life()
        await session.settle()
        if await session.change(f"--owner={node.key}", "must be a member", "has not accepted"):
            await session.settle()
            # The member may have been removed for its absence while the change was pending.
            if await former.field("owner") == node.key:
                await until(f"{node} knows that it is the owner", has_taken_over)
                session.owner = node
