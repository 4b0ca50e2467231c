"""Calls a researcher's compressor for the updates of all simulated peers."""

import json
import math
import numbers
from typing import Any

import torch

from driftless._simulation import connect, function

# More bytes for each value are taken for a mistake.
_MAX_BYTES = 32


def serve() -> None:
    compress = function.load()
    with connect("compress") as connection, connection.makefile("rb") as requests:
        for known in map(json.loads, requests):
            (update,) = function.read(requests, 1, known["shapes"])
            decoded, length = _checked(compress(update, **known), len(update))
            connection.sendall(length.to_bytes(8, "little") + decoded.numpy().tobytes())


def _checked(result: Any, values: int) -> tuple[torch.Tensor, int]:
    if not isinstance(result, tuple) or len(result) != 2:
        raise SystemExit("a compressor must return a pair: the values that a receiver decodes, and their bytes")
    decoded, length = function.flat(result[0], values, "the decoded update"), result[1]
    if not decoded.isfinite().all():
        raise SystemExit("the decoded update has values that are not finite; an update may be all zeros")
    if isinstance(length, (bytes, bytearray)):
        length = len(length)
    elif isinstance(length, torch.Tensor) and length.ndim == 0:
        length = length.item()
    most = _MAX_BYTES * values + 1024
    if not isinstance(length, numbers.Real) or not 0 <= float(length) <= most:
        raise SystemExit(f"the second result must be the encoded bytes or their number, up to {most}, not {length!r}")
    return decoded, math.ceil(float(length))
