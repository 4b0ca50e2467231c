"""Keeps a private session's length for a script that counts its steps, although its epochs would follow the sites."""

from dataclasses import dataclass

from driftless._errors import DriftlessError, logger
from driftless._node import Node
from driftless._opening import script_folder

# A period that is fitted to the length stays within these, and leaves at least `_MIN_ROUNDS` if it can.
_MIN_PERIOD, _MAX_PERIOD, _MIN_ROUNDS = 5, 100, 20


@dataclass(frozen=True)
class Length:
    """The length with which a session was created."""

    samples: int
    # Whether the script has left the period to the node.
    has_open_period: bool

    def fix(self, node: Node, steps: int) -> bool:
        """Makes the session end after its `steps`. Returns False if it cannot, or has done so before."""
        marker = script_folder(node) / "fixed-length"
        if marker.exists():
            return False
        try:
            # An end that the owner has set stays, but the node refuses a change to the present value.
            for end in (self.samples - 1, self.samples):
                node.run("change", f"--end={end}")
        except DriftlessError as error:
            logger.warning("cannot keep the session's length, so peer.total_steps may change: %s", error)
            return False
        if self.has_open_period:
            _fit_period(node, steps)
        marker.touch()
        return True


def _fit_period(node: Node, steps: int) -> None:
    """The last round is always whole, so this looks for the shortest period that divides the steps."""
    longest = min(max(steps // _MIN_ROUNDS, _MIN_PERIOD), _MAX_PERIOD)
    for period in (one for one in range(_MIN_PERIOD, longest + 1) if steps % one == 0):
        try:
            node.run("change", f"--period={period}", "--yes")
            return
        except DriftlessError as error:
            # The node refuses its present period, and any shorter one.
            if "already" in str(error):
                return
