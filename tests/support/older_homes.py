"""Unpacks the homes that released versions wrote. Each directory of `homes/` is named after its commit."""

import json
import tarfile
from pathlib import Path
from typing import Any

from headworks.streams.address import read
from support.cli import Site
from support.ports import free_port
from support.waiting import wait_for

HOMES = Path(__file__).parent / "homes"


def unpack(commit: str, here: Site) -> None:
    with tarfile.open(HOMES / commit / "home.tar.xz") as packed:
        packed.extraction_filter = lambda member, _: member  # homes have FIFOs; Debian 12's Python has no `filter`
        packed.extractall(here.root)
    use_free_port(here.home)


def use_free_port(home: Path) -> None:
    """The broker's port is persistent, and that of an older home may be in use on this machine."""
    port = free_port()
    for file in (home / "runtime/broker").rglob("broker.json"):
        about = json.loads(file.read_text())
        file.write_text(json.dumps(about | {"port": port, "own_port": port}))


def assert_kept(old: Any, new: Any) -> None:
    """Objects may gain fields. A state such as `active` depends on the clock, and is not compared."""
    if isinstance(old, dict):
        for name in old.keys() - {"state"}:
            assert_kept(old[name], new[name])
    elif isinstance(old, list):
        assert len(old) == len(new), new
        for pair in zip(old, new, strict=True):
            assert_kept(*pair)
    else:
        assert (old, type(old)) == (new, type(new))


def broker(here: Site) -> str:
    return str(wait_for(lambda: read(here.home), "the broker's address"))
