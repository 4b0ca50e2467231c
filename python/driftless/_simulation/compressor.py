"""Calls a researcher's compressor for the updates of all simulated peers."""

import inspect
import json
import math
import numbers
import runpy
from typing import Any

import torch

from driftless._simulation import connect, job

# More bytes for each value are taken for a mistake.
_MAX_BYTES = 32


def serve() -> None:
    file, name, options = job()["file"], job()["function"], job()["options"]
    function = runpy.run_path(file).get(name)
    if not callable(function):
        raise SystemExit(f"{file} has no function {name}")
    wanted = inspect.signature(function).parameters
    with connect("compress") as connection, connection.makefile("rb") as requests:
        for line in requests:
            known = json.loads(line)
            update = torch.empty(sum(map(math.prod, known["shapes"])), dtype=torch.float32, device="cpu")
            requests.readinto(update.numpy().data.cast("B"))
            result = function(update, **{key: known[key] for key in known if key in wanted}, **options)
            decoded, length = _checked(result, len(update))
            connection.sendall(length.to_bytes(8, "little") + decoded.numpy().tobytes())


def _checked(result: Any, values: int) -> tuple[torch.Tensor, int]:
    if not isinstance(result, tuple) or len(result) != 2:
        raise SystemExit("a compressor must return a pair: the values that a receiver decodes, and their bytes")
    decoded, length = torch.as_tensor(result[0]).detach().to_dense().to("cpu", torch.float32), result[1]
    if decoded.shape != (values,):
        raise SystemExit(f"the decoded update must have the shape [{values}], not {list(decoded.shape)}")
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
