"""The nodes of one session, and the commands of its owner."""

import asyncio
import contextlib
import functools
import re
from collections.abc import AsyncIterator
from pathlib import Path

from . import network
from .kinds import REQUIRED_ROWS, write_data
from .node import FULL_DISK, Node, Object, Refusal
from .plan import Machine, Plan
from .script import ScriptNode
from .waiting import tell, until

NOT_STORED = "has not stored this change yet"


class Session:
    def __init__(self, plan: Plan) -> None:
        self.plan, self.kind = plan, plan.kind
        network.build_core()
        write_data(self.kind, len(plan.machines))
        self.nodes: list[Node] = []
        for number, machine in enumerate(plan.machines):
            home = network.Home(number, machine.router, machine.delay, self.kind.bandwidth)
            if self.kind.is_script and not machine.is_follower:
                self.nodes.append(ScriptNode(number, machine, home, self.kind.is_private))
            else:
                self.nodes.append(Node(number, machine, home))
        self.trainers = [node for node in self.nodes if not node.machine.is_follower]
        self.creator = self.owner = self.nodes[0]
        # The owner has one mishap at a time, and so has the relay.
        self.steering, self.relay_busy = asyncio.Lock(), asyncio.Lock()
        # The value that the owner has last asked for, by the name of its setting.
        self.wanted: Object = {}
        self.untrained_loss = 0.0
        # States up to this height may have a model that was wrecked on purpose.
        self.damaged_until = 0
        # This node has been started from an old copy of its folder.
        self.restored: Node | None = None
        self.tasks = asyncio.TaskGroup()

    async def create(self, seed: int) -> None:
        if self.plan.layout == "replies":
            await network.serve("stun", network.STUN, 3478)
        for node in self.nodes:
            node.key = (await node.ask("identity"))[0]["key"]
            if self.kind.requires_rows:
                rules = f"keep-history = true\n[site]\nrequire-rows = {REQUIRED_ROWS}\n"
                Path(node.name, "config.toml").write_text(rules)
            if node.machine.router == "upnp":
                await node.home.start_forwarding(node.machine.forwarding)
        if self.plan.layout == "relay":
            await self.start_relay()
        await self.creator.start(f"new mishaps {await self._flags_of_new(seed)} {self._own_flags(self.creator)}")
        await self.invite_all()
        if not self.kind.is_script and not self.kind.is_exact:
            self.untrained_loss = await self.loss(self.creator, "--height=0")

    async def invite_all(self) -> None:
        for node in {self._role(node): node for node in self.nodes[1:]}.values():
            await until("the creator can invite", functools.partial(self.invite, node), 2)

    async def invite(self, node: Node) -> bool:
        """Replaces the invitation for the role of this node, unless the creator's disk is full."""
        answers = await self.order(self.creator, f"invite --role={self._role(node)}")
        for answer in answers:
            Path(f"{self._role(node)}.invitation").write_text(answer["invitation"])
        return bool(answers)

    def new_friend(self) -> Node:
        """One more machine, behind the layout's worst router. It trains unless that takes its own data or a script."""
        number, router = len(self.nodes), {"replies": "shifted", "ipv6": "ipv6"}.get(self.plan.layout, "carrier")
        machine = Machine(router, 0, self.kind.step, is_follower=self.kind.is_private or self.kind.is_script)
        return Node(number, machine, network.Home(number, router, 0, self.kind.bandwidth))

    async def _flags_of_new(self, seed: int) -> str:
        keys = ",".join(node.key for node in self.nodes[:2])
        flags = f"--seed={seed} " + self.kind.flags.format(keys=keys, sites=len(self.trainers))
        if not self.kind.manifest:
            return flags
        manifest = (await self.creator.ask(f"new mishaps {flags} --print-manifest"))[-1]["manifest"]
        setting = self.kind.manifest.split()[0]
        Path("manifest.toml").write_text(re.sub(f"{setting} = .*", self.kind.manifest, manifest))
        return f"--manifest=manifest.toml --data={'text.txt' if self.kind.is_text else 'rows0.csv'}"

    async def start_relay(self) -> None:
        self.relay = await network.serve("relay", f"{network.RELAY} --relay-for={self.creator.key}", 4001)

    @staticmethod
    def _role(node: Node) -> str:
        return "follow" if node.machine.is_follower else "vote" if node.machine.is_candidate else "contribute"

    def _own_flags(self, node: Node) -> str:
        flags = {
            "--no-upnp": node.machine.router != "upnp",
            f"--stun={network.SERVERS}": self.plan.layout == "replies",
            f"--bootstrap={network.SERVERS}": self.plan.layout == "relay" and node is self.creator,
            "--candidate": node.machine.is_candidate and node is not self.creator,
            "--follow": node.machine.is_follower,
            "--engine=pytorch": self.kind.uses_pytorch(node.number) and node in self.trainers,
            self.kind.site_flags: node in self.trainers,
            f"--data=rows{node.number}.csv": self.kind.has_own_tables and node in self.trainers[1:],
        }
        return " ".join(flag for flag, applies in flags.items() if applies)

    async def join(self, node: Node) -> None:
        """Joins with the latest invitation. The creator accepts a reply, if the layout needs one."""
        async with asyncio.TaskGroup() as group:
            joining = group.create_task(node.start(f"join {self._role(node)}.invitation {self._own_flags(node)}"))
            accepted = {event["reply"] for event in node.events("reply")}
            while self.plan.needs_replies and not joining.done():
                for reply in {event["reply"] for event in node.events("reply")} - accepted:
                    async with self.creator.busy:
                        if await self.order(self.creator, f"accept {reply}"):
                            accepted.add(reply)
                await asyncio.sleep(1)

    async def order(self, node: Node, words: str, *reasons: str) -> list[Object]:
        """Runs a command that a full disk or one of these reasons may prevent. The answer is then empty."""
        try:
            answer = await node.ask(words)
        except Refusal as refusal:
            if not any(reason in str(refusal) for reason in (FULL_DISK, *reasons)):
                raise
            tell(str(refusal))
            return []
        tell(f"{node}: `{words}` answers {answer}")
        return answer

    @contextlib.asynccontextmanager
    async def at_the_owner(self) -> AsyncIterator[Node]:
        """Waits until the owner's process has no other mishap, and keeps it so."""
        async with self.owner.busy:
            self.owner.expect_life()
            yield self.owner

    async def change(self, flags: str, *reasons: str) -> list[Object]:
        """Runs `change`, inside `at_the_owner`, and remembers what it has asked for."""
        answer = await self.order(self.owner, f"change {flags}", *reasons)
        changes = [one for one in answer if "change" in one]
        self.wanted |= {one["change"]: one.get("value") for one in changes}

        async def is_stored() -> bool:
            return NOT_STORED not in str(await self.order(self.owner, f"change {flags}", "nothing was changed"))

        # The warning says that a restart would lose the change, so the owner repeats it until it is safe.
        if NOT_STORED in str(changes):
            await until(f"`change {flags}` is stored", is_stored, 3)
        return changes

    async def insist(self, flags: str, *reasons: str) -> None:
        """Repeats a change until it is accepted."""

        async def attempt() -> list[Object]:
            async with self.at_the_owner():
                return await self.change(flags, *reasons)

        await until(f"`change {flags}` is accepted", attempt, 3)

    async def settle(self) -> None:
        async def is_settled() -> bool:
            return (await self.owner.status()).get("pending_changes") == []

        await until("no change is pending", is_settled, 1)

    async def loss(self, node: Node, flags: str = "") -> float:
        data = "--windows=128" if self.kind.is_text else "--data=unseen.csv"
        result = (await node.ask(f"eval --threads=1 {data} {flags}"))[-1]
        loss = result["loss"] if self.kind.is_text else result["uncertainty"]["intervals"]["log_loss"]["value"]
        return float("inf" if loss is None else loss)
