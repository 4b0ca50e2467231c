"""The mishaps of processes, disks and links. Each heals before it returns."""

import asyncio
import contextlib
import os
import shutil
import signal
from pathlib import Path

from . import checks
from .network import shell
from .node import DISK, Node
from .plan import Mishap
from .session import Session
from .waiting import clock, expect, tell, until


async def late(session: Session, node: Node, mishap: Mishap) -> None:
    await asyncio.sleep(mishap.seconds)
    await session.join(node)


async def kill(session: Session, node: Node, mishap: Mishap) -> None:
    await node.kill()
    await asyncio.sleep(mishap.seconds)
    await node.start()


async def stutter(session: Session, node: Node, mishap: Mishap) -> None:
    """Crashes during the recovery from a crash."""
    for seconds in 0.2, 0.5, 1.5:
        await node.kill()
        node.spawn("run")
        await asyncio.sleep(seconds * mishap.choice)
    await kill(session, node, mishap)


async def blackout(session: Session, node: Node, mishap: Mishap) -> None:
    """Also crashes all nodes that have no other mishap."""

    async def kill_other(other: Node) -> None:
        async with other.busy:
            other.expect_life()
            await kill(session, other, mishap)

    for other in session.nodes:
        if not other.busy.locked() and not other.machine.is_watched:
            session.tasks.create_task(kill_other(other))
    await kill(session, node, mishap)


async def script_crash(session: Session, node: Node, mishap: Mishap) -> None:
    """The script dies, and its node runs on."""
    os.kill(node.pid, signal.SIGKILL)
    await until(f"the script of {node} is dead", lambda: node.exit_code is not None, 0.05)
    await asyncio.sleep(mishap.seconds)
    await node.start()


async def _working_trainer(node: Node) -> int | None:
    """A node gives up on a trainer that has never trained, or that fails four times in a row."""
    trained = len(list(node.events("trained")))
    for _ in range(60):
        # The first of these steps may be the last of a trainer that has died.
        if len(list(node.events("trained"))) > trained + 1:
            return node.trainer if sum("starts again" in one["text"] for one in node.events("warning")) < 3 else None
        await asyncio.sleep(0.5)
    return None


async def trainer_kill(session: Session, node: Node, mishap: Mishap, number: int = signal.SIGKILL) -> None:
    if trainer := await _working_trainer(node):
        os.kill(trainer, number)
        tell(f"the trainer of {node} gets {signal.Signals(number).name}")
        await until(f"{node} replaces its trainer", lambda: node.trainer not in (None, trainer), 0.5)


async def trainer_freeze(session: Session, node: Node, mishap: Mishap) -> None:
    await trainer_kill(session, node, mishap, signal.SIGSTOP)


async def trainer_starve(session: Session, node: Node, mishap: Mishap) -> None:
    """It runs for a fiftieth of the time."""
    trainer, end = await _working_trainer(node), clock() + mishap.seconds
    with contextlib.suppress(ProcessLookupError):
        while trainer and clock() < end:
            for number, seconds in (signal.SIGSTOP, 0.98), (signal.SIGCONT, 0.02):
                os.kill(trainer, number)
                await asyncio.sleep(seconds)


async def interrupt(session: Session, node: Node, mishap: Mishap) -> None:
    await node.interrupt()
    await asyncio.sleep(mishap.seconds)
    await node.start()


async def sleep(session: Session, node: Node, mishap: Mishap) -> None:
    """A laptop's lid is closed."""
    node.send(signal.SIGSTOP)
    await unplug(session, node, mishap)
    node.send(signal.SIGCONT)


async def pause(session: Session, node: Node, mishap: Mishap, flag: str = "") -> None:
    await session.order(node, f"pause {flag}")
    await asyncio.sleep(mishap.seconds)
    await node.ask("resume")
    await until(f"{node} is online", node.is_up)
    if node.only_votes:
        await session.order(node, "pause")


async def offline(session: Session, node: Node, mishap: Mishap) -> None:
    await pause(session, node, mishap, "--offline")


async def cap(session: Session, node: Node, mishap: Mishap) -> None:
    await session.order(node, f"set --up={5 + int(50 * mishap.choice)}Mbit")


async def read(session: Session, node: Node, mishap: Mishap) -> None:
    """Commands read the folder while the node writes it."""
    await node.ask("verify --replay")
    await node.ask("members")
    await checks.budget_holds(session, node)


async def leave(session: Session, node: Node, mishap: Mishap) -> None:
    if node is not session.owner and await session.order(node, "leave", "--yes"):
        await node.expect_exit("leave")
        await late(session, node, mishap)


async def disk(session: Session, node: Node, mishap: Mishap) -> None:
    """Another program takes all free space, and whatever becomes free."""

    def kept_states() -> list[Path]:
        return list(Path(node.name).glob("sessions/*/[0-9b]*state"))

    filler, had_states, end = Path(node.name, "filler"), bool(kept_states()), clock() + mishap.seconds
    shell(f"mount -o remount,size={shutil.disk_usage(node.name).used + (2 << 20)} {node}")
    with filler.open("wb", buffering=0) as file:
        while clock() < end:
            with contextlib.suppress(OSError):
                file.write(bytes(4 << 20))
            await asyncio.sleep(0.5)
    filler.unlink()
    shell(f"mount -o remount,size={DISK} {node}")
    expect(kept_states() or not had_states, f"{node} has lost all its earlier states on a full disk")


async def unplug(session: Session, node: Node, mishap: Mishap) -> None:
    with node.home.unplugged():
        await asyncio.sleep(mishap.seconds)


async def outage(session: Session, node: Node, mishap: Mishap) -> None:
    """The link is down until the node has given up all its connections."""

    async def is_alone() -> bool:
        return not (await node.status()).get("connected")

    with node.home.unplugged():
        await until(f"{node} notices that its link is down", is_alone, 1)


async def address(session: Session, node: Node, mishap: Mishap) -> None:
    node.home.renumber()


async def lan(session: Session, node: Node, mishap: Mishap) -> None:
    node.home.renumber_lan()


async def ipv6(session: Session, node: Node, mishap: Mishap) -> None:
    """A firewall opens only for the address that is dialled from. So a path is left only to the connected peers."""

    def others() -> list[Node]:
        nodes = session.nodes[1:] if node is session.creator else [session.creator]
        return [other for other in nodes if any(other.events("block"))]

    async def is_connected() -> bool:
        paths = (await node.status()).get("paths", {})
        return all(other.key in paths for other in others())

    def is_announced() -> bool:
        """If the router forgot its flows before this, no path would be left."""
        return all(other.home.has_sent_to(node.home) for other in others())

    async def invite_again() -> None:
        async with node.busy:
            await asyncio.sleep(1)
            await session.invite_all()

    await until(f"{node} is connected", is_connected)
    node.home.renumber_ipv6()
    if node is session.creator:
        session.tasks.create_task(invite_again())
    await until(f"the others know the new address of {node}", is_announced)


async def reboot(session: Session, node: Node, mishap: Mishap) -> None:
    """The router restarts, and has lost its mappings too."""
    await node.home.stop_forwarding()
    await router(session, node, mishap)
    await node.home.start_forwarding(node.machine.forwarding)


async def lag(session: Session, node: Node, mishap: Mishap) -> None:
    wire = node.home.wire
    assert wire
    wire.set(0.2 + mishap.choice, loss=0.05)
    await asyncio.sleep(mishap.seconds)
    wire.set(node.machine.delay)


async def router(session: Session, node: Node, mishap: Mishap) -> None:
    """The router reconnects, and has forgotten all connections."""
    await unplug(session, node, mishap)
    node.home.forget_flows()


async def relay(session: Session, node: Node, mishap: Mishap) -> None:
    async with session.relay_busy:
        number, expected = (signal.SIGINT, 0) if mishap.choice < 0.5 else (signal.SIGKILL, -signal.SIGKILL)
        session.relay.send_signal(number)
        await until("the bootstrap node exits", lambda: session.relay.poll() is not None, 0.1)
        expect(session.relay.returncode == expected, f"the bootstrap node exits with {session.relay.returncode}")
        await asyncio.sleep(mishap.seconds)
        await session.start_relay()
