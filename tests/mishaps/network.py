"""A small internet, whose core is this process's network namespace.

Its addresses look public, because nodes treat private ones differently, but no route leads out of it.
"""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from .waiting import until

# The core's own address, at which the STUN server and the bootstrap node listen.
SERVERS = "5.0.0.1"
STUN = "turnserver -n --stun-only --no-cli --no-tls --no-dtls --relay-threads=0 -l stdout --pidfile=stun.pid --db=users"
# Its second port shows whether a NAT's ports depend on the destination.
STUN += f" --listening-ip={SERVERS} --aux-server={SERVERS}:3479"
RELAY = "driftless-bootstrap --dir=relay --relay=20Mbit"
FORWARD = "echo 1 >/proc/sys/net/ipv4/ip_forward"
FORWARD_IPV6 = "echo 1 >/proc/sys/net/ipv6/conf/all/forwarding"
# miniupnpd fills the three empty chains.
NAT = """table inet home {
    chain mapped { }
    chain opened { }
    chain back { }
    chain inward { type nat hook prerouting priority dstnat; jump mapped; }
    chain outward { type nat hook postrouting priority srcnat; jump back; oifname eth0 meta nfproto ipv4 %s; }
    chain own { type filter hook input priority filter; iifname eth0 ct state new drop; }
    chain through { type filter hook forward priority filter; iifname eth0 meta nfproto ipv6 ct state new drop; }
}"""
# The routers whose NAT does not keep port numbers.
TRANSLATIONS = {
    "carrier": "masquerade fully-random",
    "ipv6": "masquerade fully-random",
    "shifted": "meta l4proto { tcp, udp } masquerade to : th sport ^ 32768",
}
# A machine's own firewall takes the answer to a multicast for a new connection.
FIREWALL = "table ip own { chain own { type filter hook input priority filter; udp sport 1900 ct state new drop; }; }"
GATEWAY = Path(__file__).with_name("gateway.py")
UPNP = """ext_ifname=eth0
listening_ip=lan
enable_upnp=%s
enable_natpmp=%s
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


class Wire:
    """A network device that delays and loses packets, because not every kernel has netem."""

    def __init__(self, name: str, delay: float) -> None:
        command = ["driftless-measure", "wire", name]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.set(delay)

    def set(self, delay: float, loss: float = 0) -> None:
        """Returns once each packet takes this many seconds, and this share of them is lost."""
        assert self._process.stdin and self._process.stdout
        print([delay, loss], file=self._process.stdin, flush=True)
        if not self._process.stdout.readline():
            raise RuntimeError("`driftless-measure wire` has failed")


class Home:
    """A host with its link to the core, and its router if it has one."""

    def __init__(self, number: int, router: str, delay: float, bandwidth: str | None) -> None:
        self._number, self._link = number, f"link{number}"
        self._moves = self._outages = self._lan_moves = self._ipv6_moves = 0
        self._router = router
        self.host = new_namespace(f"host{number}.net")
        self._edge = self.host if router == "none" else self._add_router(router)
        shell(
            f"ip link add name {self._link} up type veth peer name eth0 netns {self._edge}",
            f"ip address add 5.1.{number}.1/24 dev {self._link}",
        )
        self.renumber()
        if router == "ipv6":
            self._add_ipv6()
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
            f"echo '{NAT % TRANSLATIONS.get(kind, 'masquerade')}' | nft -f -",
            inside=router,
        )
        self._settle(self.host, "192.168.1", 2)
        return router

    def _add_ipv6(self) -> None:
        prefix = f"2a00:{self._number}"
        shell(FORWARD_IPV6)
        self._route_ipv6()
        shell(
            FORWARD_IPV6,
            f"ip address add {prefix}:0::2/64 dev eth0 nodad",
            f"ip address add {prefix}:1::1/64 dev lan nodad",
            f"ip route add default via {prefix}:0::1",
            inside=self._edge,
        )
        self.renumber_ipv6()
        shell(f"ip route add default via {prefix}:1::1", inside=self.host)

    def _route_ipv6(self) -> None:
        """A link that goes down loses these."""
        prefix = f"2a00:{self._number}"
        shell(
            f"ip address replace {prefix}:0::1/64 dev {self._link} nodad",
            f"ip route replace {prefix}:1::/64 via {prefix}:0::2",
        )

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

    async def start_forwarding(self, way: str) -> None:
        """Starts the router's service for port mappings, without any."""
        name = f"upnp{self._number}"
        shell(*(f"nft flush chain inet home {chain}" for chain in ("mapped", "opened", "back")), inside=self._edge)
        if way == "firewalled":
            shell(f"echo '{FIREWALL}' | nft -f -", inside=self.host)
        Path(f"{name}.conf").write_text(UPNP % (("no", "yes") if way == "pcp" else ("yes", "no")))
        command = f"miniupnpd -d -f {name}.conf -P {name}.pid"
        if way not in ("usual", "pcp", "firewalled"):
            command = f"{sys.executable} -I {GATEWAY} {way} 192.168.1.1"
        self._forwarding = await serve(name, f"nsenter --net={self._edge} {command}", 5351 if way == "pcp" else 1900)

    async def stop_forwarding(self) -> None:
        self._forwarding.kill()
        await until("the router's service exits", lambda: self._forwarding.poll() is not None, 0.1)
        Path(f"upnp{self._number}.pid").unlink(missing_ok=True)

    def renumber_lan(self) -> None:
        """Gives the host a new address in its home network."""
        self._lan_moves += 1
        self._settle(self.host, "192.168.1", 2 + self._lan_moves % 250)
        if self._router == "shifted":
            # Our rule has no second outer port for the same inner one.
            self.forget_flows()

    def renumber_ipv6(self) -> None:
        """Gives the host a new temporary address. The former one stays valid, but is no longer preferred."""
        old, new = (f"2a00:{self._number}:1::{self._ipv6_moves + step}/64 dev eth0 nodad" for step in (1, 2))
        deprecate = [f"ip address change {old} preferred_lft 0"] * (self._ipv6_moves > 0)
        shell(f"ip address add {new}", *deprecate, inside=self.host)
        self._ipv6_moves += 1

    def renumber(self) -> None:
        """Gives it a new public address."""
        self._settle(self._edge, f"5.1.{self._number}", 2 + self._moves % 250)
        # Otherwise the old address would go on working for half a minute.
        shell(f"ip -4 neighbour flush dev {self._link}")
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
            if self._router == "ipv6":
                self._route_ipv6()

    def has_sent_to(self, other: "Home") -> bool:
        """Whether the firewall knows the other host's newest IPv6 address."""
        address = f"2a00:{other._number}:1::{other._ipv6_moves + 1}"
        command = ["nsenter", f"--net={self._edge}", "conntrack", "--dump", "--family=ipv6", f"--dst={address}"]
        return bool(subprocess.run(command, check=True, capture_output=True).stdout)

    def forget_flows(self) -> None:
        shell("conntrack --flush 2>/dev/null", inside=self._edge)
