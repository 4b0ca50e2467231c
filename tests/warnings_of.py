"""Repeats a finished build, for which cargo replays the compiler's warnings, and fails if there are any."""

import json
import subprocess
import sys


def main() -> None:
    lines = map(json.loads, subprocess.check_output([*sys.argv[1:], "--quiet", "--message-format=json"]).splitlines())
    warnings = {line["message"]["rendered"] for line in lines if line["reason"] == "compiler-message"}
    sys.exit("".join(sorted(warnings)) or 0)


if __name__ == "__main__":
    main()
