"""Scripts and nodes that stop, die and come back."""

import os
import signal
import subprocess

import pytest
import torch
from helpers import command, create, in_background, linear, python, regression, take_step, train

import driftless
from driftless import DriftlessError

ENDLESS = """
import signal, sys
from helpers import *
# A background job inherits that Ctrl-C is ignored.
signal.signal(signal.SIGINT, signal.default_int_handler)
model, optimizer = linear()
with create(sys.argv[1], model, optimizer, epochs=None, period=5) as peer:
    for step, (x, y, _) in enumerate(peer.batches(regression(), num_workers=1)):
        if step == 0:
            print(int(optimizer.state[model.weight].get("step", 0)), flush=True)
        if step == 100:
            print(peer.invitation, flush=True)
        take_step(peer, model, optimizer, x, y)
"""


def is_running(folder):
    return subprocess.run(["driftless", "status", "--dir", folder], capture_output=True).returncode == 0


def test_after_a_break_the_script_resumes_with_its_state(folders):
    counted = 0
    for expected in (0, 30):
        model, optimizer = linear()
        scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 10, 0.5)
        with create(folders[0], model, optimizer, epochs=100) as peer:
            peer.register_for_checkpointing(scheduler)
            used = []
            for _, (x, y, _) in zip(range(30), peer.batches(regression()), strict=False):
                used.append((scheduler.last_epoch, optimizer.param_groups[0]["lr"]))
                take_step(peer, model, optimizer, x, y)
                scheduler.step()
        assert optimizer.state[model.weight]["step"] == expected + 30
        # The restored schedule then follows the session, which has not counted the steps of an unfinished round.
        assert [used[0], used[-1]] == [(step, 0.02 * 0.5 ** (step // 10)) for step in (expected, counted + 29)]
        counted = command(folders[0], "export", "--out", folders[1] / str(expected))[0]["tokens"] // 8
        assert counted > 0
        assert not peer.is_complete and not is_running(folders[0])


def test_without_a_scheduler_a_resumed_script_keeps_its_own_learning_rate(folders):
    for steps, rate in [(1, 0.02), (2, 0.001)]:
        model, optimizer = linear()
        optimizer.param_groups[0]["lr"] = rate
        with create(folders[0], model, optimizer) as peer:
            take_step(peer, model, optimizer, *next(peer.batches(regression()))[:2])
        assert (optimizer.state[model.weight]["step"], optimizer.param_groups[0]["lr"]) == (steps, rate)


def test_a_complete_session_gives_its_model_again(folders):
    (first, optimizer), (second, fresh) = linear(), linear()
    train(create(folders[0], first, optimizer), first, optimizer, regression())
    assert train(create(folders[0], second, fresh), second, fresh, regression()) == []
    assert torch.equal(first.weight, second.weight)


def test_the_node_of_a_killed_script_keeps_voting_and_ctrl_c_ends_it(folders):
    script = python("-c", ENDLESS, folders[0])
    assert script.stdout.readline() == "0\n"
    invitation = script.stdout.readline()
    script.kill()
    script.wait()

    model, optimizer = linear()
    before = command(folders[0], "status")[0]["tokens"]
    with driftless.join(invitation, model, optimizer, dir=folders[1]) as peer:
        for _, (x, y, _) in zip(range(100), peer.batches(regression()), strict=False):
            take_step(peer, model, optimizer, x, y)
    (status,) = command(folders[0], "status")
    assert status["tokens"] >= before + 80 * 8 and status["wait"]["what"] == "no training script is attached"

    script = python("-c", ENDLESS, folders[0], stderr=subprocess.DEVNULL)
    assert int(script.stdout.readline()) >= 20
    script.stdout.readline()
    script.send_signal(signal.SIGINT)
    assert script.wait() == -signal.SIGINT and not is_running(folders[0])


def test_a_dead_node_is_an_exception(folders):
    model, optimizer = linear()
    peer = create(folders[0], model, optimizer, epochs=None)
    training = in_background(train, peer, model, optimizer, regression())
    os.kill(peer._member.node._process.pid, signal.SIGKILL)
    with pytest.raises(DriftlessError, match="stopped unexpectedly"):
        training.result()


def test_diverged_parameters_are_never_sent(folders):
    model, _ = linear()
    optimizer = torch.optim.SGD(model.parameters(), lr=1e6)
    with pytest.raises(DriftlessError, match="diverged"), create(folders[0], model, optimizer, period=50) as peer:
        for x, y, _ in peer.batches(regression()):
            take_step(peer, model, optimizer, x, y)
    assert command(folders[0], "export", "--out", folders[1] / "model")[0]["tokens"] == 0


def test_a_second_session_runs_in_the_node_of_the_first(folders):
    (model, optimizer), (other, its_optimizer) = linear(), linear()
    with create(folders[0], model, optimizer, epochs=None):
        peer = driftless.create("other", other, its_optimizer, dataset_size=512, batch_size=8, epochs=1, dir=folders[0])
    assert len(train(peer, other, its_optimizer, regression())) >= 512 and peer.is_complete
