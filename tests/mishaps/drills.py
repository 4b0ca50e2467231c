"""Faults whose effect is checked while they last, so that they need an otherwise healthy session."""

import asyncio
import signal
from pathlib import Path

from . import checks
from .network import shell
from .node import Node
from .session import Session
from .waiting import expect, tell, until

# A session with a quorum decides several blocks in this many seconds.
OBSERVATION = 8


async def voters(session: Session) -> list[Node]:
    return [node for node in session.nodes if await node.field("voter")]


def highest(session: Session) -> int:
    return max(height for node in session.nodes for height, _ in node.certificates())


async def lost_quorum(session: Session) -> None:
    """A third of the voters crash at once. The other voters say so, and at most the height under way is decided."""
    seats, seated = await session.creator.field("seats"), await voters(session)
    quorum = 2 * seats // 3 + 1
    staying, killed = seated[: quorum - 1], seated[quorum - 1 :]

    async def all_say_so() -> bool:
        waits = [(await node.status()).get("wait") for node in staying]
        return all(wait and wait["matter"] == "voters" for wait in waits)

    tell(f"{len(killed)} of {seats} voters crash")
    await asyncio.gather(*(node.kill() for node in killed))
    before = highest(session)
    await until("the other voters say that they have no quorum", all_say_so)
    await asyncio.sleep(OBSERVATION)
    expect((after := highest(session)) <= before + 1, f"heights {before + 1} to {after} were decided without a quorum")
    await asyncio.gather(*(node.start() for node in killed))


async def old_copy(session: Session) -> None:
    """A voter starts from an older copy of its folder. It finds out and only follows, until the newer one is back."""
    node = session.restored = (await voters(session))[-1]
    (folder,) = Path(node.name).glob("sessions/*/")
    copy, newer = Path(node.name, "copy"), Path(node.name, "newer")

    async def is_barred_and_follows() -> bool:
        status = await node.status()
        return bool(status.get("barred")) and status["height"] >= head

    node.send(signal.SIGSTOP)
    shell(f"cp -a {folder} {copy}")
    node.send(signal.SIGCONT)
    await checks.take_part([node], 3, "after its folder was copied")
    await node.kill()
    head, announced = highest(session), len(list(node.events("announced")))
    expect(checks.BARRED not in node.log(), f"{node} has stopped signing before its folder was replaced")

    tell(f"{node} starts from an old copy")
    shell(f"mv {folder} {newer}", f"mv {copy} {folder}")
    await node.start()
    await until(f"{node} stops signing and follows", is_barred_and_follows)
    await node.interrupt()
    expect(len(list(node.events("announced"))) == announced, f"{node} has announced an update from an old copy")
    shell(f"mv {folder} {copy}", f"mv {newer} {folder}")
    await node.start()
