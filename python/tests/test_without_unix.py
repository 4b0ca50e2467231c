"""The package in a Python that lacks what Windows lacks."""

import json
import runpy
import socket

import pytest
from helpers import PYTHON, WEIGHTS, create, linear, regression, train

from driftless import _connection, _node


@pytest.fixture
def like_windows(monkeypatch):
    for name in ("socket.AF_UNIX", "select.poll", "os.register_at_fork"):
        monkeypatch.delattr(name)
    assert not runpy.run_path(str(PYTHON / "driftless/_connection.py"))["HAS_UNIX_SOCKETS"]
    for module in (_connection, _node):
        monkeypatch.setattr(module, "HAS_UNIX_SOCKETS", False)


def answer_to(port, secret):
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(json.dumps({"v": 1, "command": "attach", "secret": secret}).encode() + b"\n")
        return json.loads(connection.makefile().readline())


def test_a_script_trains_over_tcp_where_only_its_secret_is_admitted(folders, like_windows):
    first = create(folders[0], *linear(), epochs=8)
    (path,) = folders[0].glob("sessions/*/trainer/loopback.json")
    loopback = json.loads(path.read_text())
    assert path.stat().st_mode & 0o077 == 0
    assert answer_to(loopback["port"], "0" * 64) == {"error": "the secret is not this session's"}
    assert "another script is training" in answer_to(**loopback)["error"]

    # The node stays when its script dies, and takes the next one.
    first._member._connection.close()
    first._is_closed = True
    model, optimizer = linear()
    peer = create(folders[0], model, optimizer, epochs=8)
    train(peer, model, optimizer, regression())
    assert peer.is_complete and (model.weight[0] - WEIGHTS).abs().max() < 0.1
