"""What a process knows if `driftless-sim` has started it. simulations/src/own_code/ is the other side."""

import functools
import json
import os
import random
import socket
from dataclasses import dataclass
from typing import Any

# It holds the job as JSON, so that a script's own subprocesses are simulated too.
VARIABLE = "DRIFTLESS_SIMULATION"


@dataclass(frozen=True)
class SimulatedPeer:
    """The peer that this script is in a simulation."""

    number: int
    """From 0, which creates the session, to `count - 1`."""
    count: int
    """The number of peers that train."""
    seed: int
    """The simulation's seed, which is the same for all peers."""


def simulated_peer() -> SimulatedPeer | None:
    """This script's peer in `driftless-sim`, or None on a real machine."""
    known = job()
    return SimulatedPeer(known["number"], known["count"], known["seed"]) if "number" in known else None


def job() -> dict[str, Any]:
    """It is empty outside a simulation."""
    return dict(json.loads(os.environ.get(VARIABLE, "{}")))


@functools.cache
def entropy() -> random.Random:
    """The system's randomness. In a simulation it follows from the seed, the peer and its restarts."""
    known = job()
    return random.Random(str([*map(known.get, ("seed", "number", "restarts"))])) if known else random.SystemRandom()


def connect(request: str, **fields: object) -> socket.socket:
    """Makes a request, whose answer the simulator sends on the returned connection."""
    connection = socket.create_connection(("127.0.0.1", job()["port"]), timeout=None)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(json.dumps({"request": request, "secret": job()["secret"], **fields}).encode() + b"\n")
    return connection
