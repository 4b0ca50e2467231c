"""At a terminal, the creator's node stays until every contributor has the result."""

import contextlib
import json
import os
import pty
import re
import subprocess

from helpers import command


def read_until(terminal, pattern):
    shown = ""
    while not (found := re.search(pattern, shown)):
        shown += os.read(terminal, 1 << 16).decode(errors="replace")
    return found[0]


def test_the_creator_waits_for_a_contributor_that_has_stopped(folders, tmp_path):
    data = tmp_path / "rows.csv"
    data.write_text("a,label\n" + "".join(f"{at % 37}.5,{'no' if at % 37 < 18 else 'yes'}\n" for at in range(200)))
    terminal, own = pty.openpty()
    words = ["driftless", "--dir", folders[0], "new", "t", f"--data={data}", "--min-members=2", "--stop-at=20k"]
    environment = os.environ | {"TERM": "xterm"}
    creator = subprocess.Popen([*words, "--least-step=3000"], stdin=own, stdout=own, stderr=own, env=environment)
    os.close(own)
    try:
        invitation = read_until(terminal, r"driftless1-[a-z0-9]+\s").strip()
        words = ["driftless", "--json", "--dir", folders[1], "join", invitation, "--least-step=3000"]
        with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as friend:
            next(event for event in map(json.loads, friend.stdout) if event.get("counted") == 2)
            command(folders[1], "leave", "--yes")
            friend.communicate()
        read_until(terminal, "which lacks the result")
        assert creator.poll() is None
        command(folders[1], "join", invitation)
        with contextlib.suppress(OSError):
            read_until(terminal, "(?!)")
        assert creator.wait() == 0
        assert command(folders[1], "verify")[-1]["digest"] == command(folders[0], "verify")[-1]["digest"]
    finally:
        creator.kill()
