"""A small internet, whose core is this process's network namespace.

Its addresses look public, because nodes treat private ones differently, but no route leads out of it.
"""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from .waiting import until
from .wire import Wire

# The core's own address, at which the STUN server and the bootstrap node listen.
SERVERS = "5.0.0.1"
STUN = "turnserver -n --stun-only --no-cli --no-tls --no-dtls --relay-threads=0 -l stdout --pidfile=stun.pid --db=users"
RELAY = "driftless-bootstrap --dir=relay --relay=20Mbit"
FORWARD = "echo 1 >/proc/sys/net/ipv4/ip_forward"
# miniupnpd fills the three empty chains.
NAT = """table inet home {
    chain mapped { }
    chain opened { }
    chain back { }
    chain inward { type nat hook prerouting priority dstnat; jump mapped; }
    chain outward { type nat hook postrouting priority srcnat; jump back; oifname eth0 masquerade %s; }
    chain own { type filter hook input priority filter; iifname eth0 ct state new drop; }
}"""
UPNP = """ext_ifname=eth0
listening_ip=lan
enable_upnp=yes
secure_mode=yes
uuid=00000000-0000-0000-0000-000000000001
upnp_table_name=home
upnp_nat_table_name=home
upnp_nat_chain=mapped
upnp_forward_chain=opened
upnp_nat_postrouting_chain=back
allow 1024-65535 0.0.0.0/0 1024-65535
"""


def shell(*lines: str, inside: str | None = None) -> None:
    enter = ["nsenter", f"--net={inside}"] if inside else []
    subprocess.run([*enter, "sh", "-ec", "\n".join(lines)], check=True)


def new_namespace(file: str) -> str:
    shell(f"touch {file}", f"unshare --net={file} ip link set lo up")
    return f"./{file}"


def build_core() -> None:
    if subprocess.check_output(["ip", "address", "show", "up"]):
        raise RuntimeError("a seed needs a new network namespace")
    shell(
        "ip link set lo up",
        f"ip address add {SERVERS}/32 dev lo",
        "ip route add blackhole default",
        FORWARD,
        # A delayed packet arrives from its wire, and not from where its source address is.
        "for each in all default; do echo 0 >/proc/sys/net/ipv4/conf/$each/rp_filter; done",
    )


async def serve(name: str, command: str, port: int) -> subprocess.Popen[bytes]:
    """Starts a server, and waits until it has this UDP port. It ends with the process namespace at the latest."""
    with open(f"{name}.log", "ab") as log:
        server = subprocess.Popen(command.split(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    await until(f"{name} listens", lambda: f":{port:04X} " in Path(f"/proc/{server.pid}/net/udp").read_text(), 0.1)
    return server


class Home:
    """A host with its link to the core, and its router if it has one."""

    def __init__(self, number: int, router: str, delay: float, bandwidth: str | None) -> None:
        self._number, self._link = number, f"link{number}"
        self._moves = self._outages = 0
        self.host = new_namespace(f"host{number}.net")
        self._edge = self.host if router == "none" else self._add_router(router)
        shell(
            f"ip link add name {self._link} up type veth peer name eth0 netns {self._edge}",
            f"ip address add 5.1.{number}.1/24 dev {self._link}",
        )
        self.renumber()
        self.wire = self._add_wire(delay) if delay else None
        if bandwidth:
            for device, namespace in (self._link, None), ("eth0", self._edge):
                shell(f"tc qdisc add dev {device} root tbf rate {bandwidth} burst 4k latency 200ms", inside=namespace)

    def _add_router(self, kind: str) -> str:
        router = new_namespace(f"router{self._number}.net")
        shell(
            f"ip link add name lan up type veth peer name eth0 netns {self.host}",
            "ip address add 192.168.1.1/24 dev lan",
            FORWARD,
            f"echo '{NAT % ('fully-random' if kind == 'carrier' else '')}' | nft -f -",
            inside=router,
        )
        self._settle(self.host, "192.168.1", 2)
        return router

    def _add_wire(self, delay: float) -> Wire:
        name, table = f"wire{self._number}", 100 + self._number
        wire = Wire(name, delay)
        shell(
            f"ip link set dev {name} up",
            f"ip route add default dev {name} table {table}",
            f"ip rule add iif {self._link} table {table}",
        )
        return wire

    @staticmethod
    def _settle(namespace: str, network: str, host: int) -> None:
        shell(
            "ip link set eth0 up",
            "ip -4 address flush dev eth0",
            f"ip address add {network}.{host}/24 dev eth0",
            f"ip route add default via {network}.1",
            inside=namespace,
        )

    async def start_upnp(self) -> None:
        name = f"upnp{self._number}"
        Path(f"{name}.conf").write_text(UPNP)
        await serve(name, f"nsenter --net={self._edge} miniupnpd -d -f {name}.conf -P {name}.pid", 1900)

    def renumber(self) -> None:
        """Gives it a new public address."""
        self._settle(self._edge, f"5.1.{self._number}", 2 + self._moves % 250)
        self._moves += 1

    @contextlib.contextmanager
    def unplugged(self) -> Iterator[None]:
        """The link is down until the last of overlapping calls has ended."""
        shell(f"ip link set dev {self._link} down")
        self._outages += 1
        yield
        self._outages -= 1
        if not self._outages:
            shell(f"ip link set dev {self._link} up")

    def forget_flows(self) -> None:
        shell("conntrack --flush 2>/dev/null", inside=self._edge)
