"""A real session of five nodes on loopback, with a plain script and the defaults."""

import json
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from task import BATCH, EPOCHS, SITES, Cell, Consortium, Outcome, Rows
from torch.nn.functional import cross_entropy
from torch.utils.data import TensorDataset

import driftless


class Images(TensorDataset):
    def __getitems__(self, indices: list[int]) -> Rows:
        return self.tensors[0][indices], self.tensors[1][indices]


def session(cell: Cell, consortium: Consortium, seed: int, **options: Any) -> Outcome:
    """The first site creates it, which is the smallest if their sizes differ."""
    models = [cell.new_model(seed) for _ in range(SITES)]
    optimizers = [cell.new_optimizer(model.parameters()) for model in models]
    options |= {"dataset_size": len(consortium.sites[0][1]), "batch_size": BATCH, "epochs": EPOCHS}
    if "20-rounds" in cell.hardship:
        options["peer_up"] = "10kbit"

    def train(site: int) -> None:
        model, optimizer = models[site], optimizers[site]
        with driftless.join(invitation, model, optimizer, **nodes[site]) if site else creator as peer:
            for x, y in peer.batches(Images(*consortium.sites[site]), collate_fn=tuple):
                optimizer.zero_grad()
                (loss := cross_entropy(model(x), y)).backward()
                optimizer.step()
                peer.step(loss)
        assert peer.is_complete

    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(SITES) as threads:
        nodes = [{"dir": Path(folder, str(site)), "listen": "127.0.0.1:0", "no_upnp": True} for site in range(SITES)]
        creator = driftless.create(
            "skew", models[0], optimizers[0], private=True, start_with=SITES, **nodes[0], **options
        )
        invitation = creator.invitation
        list(threads.map(train, range(SITES)))
        audit = subprocess.check_output(["driftless", "--json", "--dir", nodes[1]["dir"], "audit"])
    return consortium.outcome(models[0], json.loads(audit.splitlines()[-1])["bytes"])
