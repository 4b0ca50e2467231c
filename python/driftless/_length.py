"""Keeps a private session's length for a script that counts its steps, although its epochs would follow the sites."""

from driftless._errors import DriftlessError, logger
from driftless._node import Node


def fix(node: Node, samples: int) -> None:
    """Makes the session end after the `samples` with which it was created."""
    try:
        # An end that the owner has set stays, but the node refuses a change to the present value.
        for end in (samples - 1, samples):
            node.run("change", f"--end={end}")
    except DriftlessError as error:
        logger.warning("cannot keep the session's length, so peer.total_steps may change: %s", error)
