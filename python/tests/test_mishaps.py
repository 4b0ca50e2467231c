"""The random mishaps draw what they are meant to, and notice a leak or a broken chain."""

import inspect
from types import SimpleNamespace

import pytest
from mishaps import checks, of_machines, of_owners
from mishaps.plan import DRILLS, HOUR, LAYOUTS, draw_hour, draw_plan
from mishaps.usage import leaks
from mishaps.waiting import Complaint
from run import MISHAP_SECONDS, MISHAP_SEEDS


def test_a_hundred_seeds_draw_every_mishap_and_layout():
    plans = [draw_plan(seed, 45) for seed in range(100)]
    functions = [one for module in (of_machines, of_owners) for one in inspect.getmembers(module, inspect.isfunction)]
    written = {name for name, function in functions if "mishap" in inspect.signature(function).parameters}
    assert {mishap.name for plan in plans for mishap in plan.mishaps} == written
    assert {plan.layout for plan in plans} == set(LAYOUTS)


def test_the_fixed_seeds_draw_what_no_other_test_has():
    """If the draw has changed, choose other seeds."""
    relayed, direct = (draw_plan(seed, MISHAP_SECONDS) for seed in MISHAP_SEEDS)
    assert [machine.router for machine in relayed.machines].count("carrier") >= 2
    assert any(mishap.name == "relay" and mishap.choice < 0.5 for mishap in relayed.mishaps)
    assert any(mishap.name == "outage" and mishap.node > 0 for mishap in direct.mishaps)
    assert [direct.drill, relayed.drill] == DRILLS


def test_two_nodes_run_for_the_whole_hour():
    restarts = ("kill", "stutter", "interrupt", "blackout", "leave")
    assert {mishap.node for mishap in draw_hour(0, HOUR).mishaps if mishap.name in restarts} == {2, 3}


def test_growth_is_a_leak_unless_it_ends_in_the_first_half():
    series = zip([20, 22, 24, 26, 28, 30], [3, 8, 12, 12, 13, 12], strict=True)
    sixths = [{"memory": 30, "descriptors": files, "disk": disk, "chain": 2} for files, disk in series]
    assert list(leaks(sixths)) == ["descriptors grew from 26 to 30"]


def block(height, slot, root="x", **changes):
    closed = [{"stream": 0, "slot": slot, "counted": [{"member": "key", "root": root}]}]
    return {"height": height, "block": "b", "digest": "d", "convicted": [], "closed": closed} | changes


@pytest.mark.parametrize(
    ("last_blocks", "roots", "complaint"),
    [
        ([], "x", "no folder has the certificate"),
        ([block(2, 2, digest="other")], "x", "no folder has the certificate"),
        ([block(2, 2), block(2, 2, block="other")], "x", "has stored another block"),
        ([block(2, 2, convicted=["key"])], "x", "convicts"),
        ([block(2, 2)], "xy", "two updates were signed"),
        ([block(2, 2, root="y")], "x", "another update was counted"),
        ([block(2, 1)], "x", "counted twice"),
    ],
)
def test_a_broken_record_is_noticed(last_blocks, roots, complaint):
    def check(last_blocks, roots):
        announced = [{"stream": 0, "ordinal": 2, "root": root} for root in roots]
        node = SimpleNamespace(key="key", certificates=lambda: {(1, "d"), (2, "d")}, events=lambda _: announced)
        chains = [[block(1, 1)], *([last] for last in last_blocks)]
        checks.certificates_are_kept([node] * len(chains), chains)
        checks.nothing_is_signed_twice([node], chains, is_asynchronous=False)

    check([block(2, 2)], "xx")
    with pytest.raises(Complaint, match=complaint):
        check(last_blocks, roots)
