"""Updates Headworks on one node: `python node_script.py HOME SOURCE HEALTHY_FOR_S`.

With `HOME --packages`, it prints the node's packages instead (`needed_wheels.py`).

`cluster.py` ships this file to the node, where it calls the running version's own update command. It must therefore
work with the previous release, and uses only the standard library.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

LIST_PACKAGES = "--packages"
_INVENTORY = """
import json, sys
from headworks.operations.self_update.packages import extras_of, installed
known = installed(sys.path)
print(json.dumps({"packages": {name: known[name].version for name in known}, "extras": extras_of(known)}))
"""


def main(home: str, source: str, healthy_for_s: str) -> None:
    """Replace this process with `hw self-update`, unless the running version was installed from the same source."""
    versions = Path(home, "modules/headworks/versions.json")
    if versions.exists():
        record = json.loads(versions.read_bytes())
        current = next(version for version in record["versions"] if version["number"] == record["current"])
        if current["state"] == "good" and current["source"] == source:
            sys.stderr.write(f"Headworks {current['name']} is already running\n")
            return
    hw = "from headworks.cli.entry_point import run; run()"
    _execute(home, hw, "self-update", source, "--home", home, "--healthy-for", healthy_for_s)


def _execute(home: str, code: str, *arguments: str) -> None:
    """Run code with the Python of the running version."""
    pid = Path(home, "runtime/system/pid").read_text().split()[0]
    python = os.fsdecode(Path("/proc", pid, "cmdline").read_bytes().partition(b"\0")[0])
    env = {name: value for name, value in os.environ.items() if not name.startswith(("HEADWORKS_", "PYTHONPATH"))}
    os.execve(python, [python, "-c", code, *arguments], env)


if __name__ == "__main__":
    if sys.argv[2:] == [LIST_PACKAGES]:
        _execute(sys.argv[1], _INVENTORY)
    main(*sys.argv[1:])
