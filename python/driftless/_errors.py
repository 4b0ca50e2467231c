"""The package's exception and logger."""

import logging

logger = logging.getLogger("driftless")


class DriftlessError(RuntimeError):
    """A session cannot be created, joined or continued. The message says why."""
