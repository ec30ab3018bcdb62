"""Unpacks the homes that released versions wrote. Each directory of `homes/` is named after its commit."""

import json
import shutil
import tarfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from headworks.client import Client
from headworks.streams.address import read
from support.cli import Site
from support.ports import free_port
from support.stages import values
from support.waiting import wait_for

HOMES = Path(__file__).parent / "homes"


def unpack(commit: str, here: Site) -> None:
    with tarfile.open(HOMES / commit / "home.tar.xz") as packed:
        packed.extraction_filter = lambda member, _: member  # homes have FIFOs; Debian 12's Python has no `filter`
        packed.extractall(here.root)
    use_free_port(here.home)


def restore_backup(here: Site) -> None:
    """Replace the unpacked home with the backup that came with it."""
    shutil.rmtree(here.home)
    here.hw("restore", str(here.root / "backup.tar.gz")).good()
    use_free_port(here.home)


def use_free_port(home: Path) -> None:
    """The broker's port is persistent, and that of an older home may be in use on this machine."""
    port = free_port()
    for file in (home / "runtime/broker").rglob("broker.json"):
        about = json.loads(file.read_text())
        file.write_text(json.dumps(about | {"port": port, "own_port": port}))


def assert_kept(old: Any, new: Any) -> None:
    """Objects may gain fields. A state such as `active` depends on the clock, and is not compared.

    Neither is the advice that follows a warning. A report may gain notes and warnings.
    """
    if isinstance(old, dict):
        for name in old.keys() - {"state"}:
            if name == "warnings":
                before, now = ({str(text).partition("; ")[0] for text in side[name]} for side in (old, new))
                assert before <= now, now
            elif name == "notes" and isinstance(old[name], str):
                assert set(old[name].split("; ")) - {""} <= set(new[name].split("; ")), new
            else:
                assert_kept(old[name], new[name])
    elif isinstance(old, list):
        assert len(old) == len(new), new
        for pair in zip(old, new, strict=True):
            assert_kept(*pair)
    else:
        assert (old, type(old)) == (new, type(new)), f"{old!r} is now {new!r}"


def broker(here: Site) -> str:
    return str(wait_for(lambda: read(here.home), "the broker's address"))


def response(here: Site, *arguments: str) -> Any:
    return here.hw(*arguments, "--json", env={"TZ": "UTC"}).good().json


def assert_responses_kept(here: Site, expected: Mapping[str, Any]) -> None:
    """Compare the topics, API responses and command outputs of an `expected.json` with the running platform's."""
    for topic, records in expected["topics"].items():
        assert_kept(records, values(broker(here), topic))
    for path, released in expected["requests"].items():
        assert_kept(released, Client(here.home).call("GET", path))
    for command in expected["commands"]:
        assert_kept(command["result"], response(here, *command["arguments"]))


def stored_units(here: Site) -> dict[str, Any]:
    """The specs of the platform's and the deployed apps' units, by full name."""
    return dict(Client(here.home).call("GET", "/v1/config?all=1")["spec"]["units"])
