"""Updates Headworks on one node: `python node_script.py HOME SOURCE HEALTHY_FOR_S`.

`cluster.py` ships this file to the node, where it calls the running version's own update command. It must therefore
work with every released version, and uses only the standard library.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path


def main(home: str, source: str, healthy_for_s: str) -> None:
    """Replace this process with `hw upgrade`, unless the running version was installed from the same source."""
    versions = Path(home, "modules/headworks/versions.json")
    if versions.exists():
        record = json.loads(versions.read_bytes())
        current = next(version for version in record["versions"] if version["number"] == record["current"])
        if current["state"] == "good" and current["source"] == source:
            sys.stderr.write(f"Headworks {current['name']} is already running\n")
            return
    pid = Path(home, "runtime/system/pid").read_text().split()[0]
    python = os.fsdecode(Path("/proc", pid, "cmdline").read_bytes().partition(b"\0")[0])
    env = {name: value for name, value in os.environ.items() if not name.startswith(("HEADWORKS_", "PYTHONPATH"))}
    hw = [python, "-c", "from headworks.cli.entry_point import run; run()"]
    os.execve(python, [*hw, "upgrade", "headworks", source, "--home", home, "--healthy-for", healthy_for_s], env)


if __name__ == "__main__":
    main(*sys.argv[1:])
