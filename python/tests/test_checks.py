"""The scripts behind ./test notice what they are meant to."""

import pytest
from phases import Phases


@pytest.mark.parametrize("line", ["skipped: hosts::nat: no root", "SKIPPED [1] hosts::nat: no root"])
def test_a_skip_is_listed_and_fails_in_ci(line, capsys):
    phases = Phases()
    assert phases.run("tests", ["echo", line])
    assert phases.summarize(skips_fail=False) and not phases.summarize(skips_fail=True)
    assert "Skipped: no root\n        hosts::nat\n" in capsys.readouterr().out


def test_a_failure_in_the_background_outlasts_a_later_success(capsys):
    phases = Phases()
    assert not phases.run("first", ["sh", "-c", "echo test a::b ... FAILED; exit 1"], in_background=True)
    assert phases.run("second", ["true"]) and not phases.summarize(skips_fail=False)
    assert "min\n        a::b\n" in capsys.readouterr().out
