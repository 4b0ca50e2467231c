"""Train one PyTorch model across machines over ordinary internet links.

    with driftless.create("cats", model, optimizer, dataset_size=len(dataset), batch_size=32, epochs=3) as peer:
        print(peer.invitation)  # other peers begin with driftless.join(invitation, model, optimizer) instead
        for x, y in peer.batches(dataset):
            loss = criterion(model(x), y)
            optimizer.zero_grad(); loss.backward(); optimizer.step()
            peer.step(loss)

Afterwards `model` holds the certified parameters and running statistics, with the same bits on every peer.
"""

import importlib.util
import sys

# The wheel also installs where only its programs are wanted.
if sys.version_info < (3, 10):  # noqa: UP036
    raise ImportError("the driftless package needs Python 3.10 or later")
if not all(map(importlib.util.find_spec, ("numpy", "safetensors", "torch"))):
    raise ImportError(
        "the driftless package needs PyTorch: pip install numpy safetensors torch. For a GPU on Windows, first install "
        "torch with the command from https://pytorch.org/get-started/locally/, since PyPI's build has no CUDA"
    )

from driftless._errors import DriftlessError
from driftless._peer import Peer, create, join
from driftless._simulation import SimulatedPeer, simulated_peer
from driftless._validation import Metrics, Report

__all__ = ["DriftlessError", "Metrics", "Peer", "Report", "SimulatedPeer", "create", "join", "simulated_peer"]
