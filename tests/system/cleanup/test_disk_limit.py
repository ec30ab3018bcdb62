"""A platform under heavy writes stays below its `disk_limit`, and marked data survives."""

import subprocess
from pathlib import Path

from headworks.client import Client
from support.cli import Site, site

LIMIT = 300_000_000
NOISY = """
disk_limit: 300MB
services:
  noise:
    command: [sh, -c, 'while yes "the pump runs, and says so again" | head -c 2000000; do sleep 0.1; done']
    instances: 6
    ready: spawned
tasks:
  telling:
    command: [sh, -c, 'echo one line to keep']
"""

APP = """
app: shop
release: "NUMBER"
keep: 100
services:
  till: {command: [sleep, "86400"], ready: spawned, upgrade: {healthy_for: 100ms}}
"""


def used(home: Path) -> int:
    """Return the size in bytes according to `du`, an independent measurement."""
    result = subprocess.run(["du", "-s", "-B1", str(home)], capture_output=True, text=True, check=False).stdout
    return int(result.split()[0])


def deploy(here: Site, number: int) -> None:
    """A release of 20 MB."""
    folder = here.root / "shop"
    folder.mkdir(exist_ok=True)
    (folder / "app.yaml").write_text(APP.replace("NUMBER", str(number)))
    (folder / "goods").write_bytes(bytes([number]) * 20_000_000)
    here.hw("deploy", str(folder)).good()


def test_the_disk_limit_holds_and_marked_things_survive() -> None:
    with site() as here:
        here.up(NOISY.replace("instances: 6", "instances: 1"))
        here.hw("run", "telling").good()
        here.hw("keep", "run", "telling#1").good()
        for number in range(1, 4):
            deploy(here, number)
        here.hw("keep", "release", "shop", "1").good()
        here.hw("up", str(here.write(NOISY)), "-d").good()
        most, number, printed = 0, 4, 0
        while number < 12 or printed < 2 * LIMIT:
            deploy(here, number)
            number += 1
            most = max(most, used(here.home))
            assert most <= LIMIT, here.hw("disk").out
            output = Client(here.home).call("GET", "/v1/debug/state")["output"]
            printed = output["bytes"] + output["dropped_bytes"]
        assert most > LIMIT // 2, "there was something to do"
        folders = {path.name for path in (here.home / "modules/shop/version").iterdir()}
        assert {"1", str(number - 2), str(number - 1)} <= folders and len(folders) < number - 1
        assert here.hw("logs", "telling#1").good().out == "telling | one line to keep\n"
        disk = here.hw("disk", "--json").good().json
        assert {entry["name"] for entry in disk["kept"]} == {"shop 1", "main/telling#1"} and not disk["trouble"]
        assert here.hw("events", "--kind", "DiskCleaned", "--json").json["events"]
