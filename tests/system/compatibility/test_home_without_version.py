"""A home of 0.6.0 (9fc39e59) whose files have no `version`, its backup and its signed releases keep their results.

Each of these would have another result if its file were applied again:

* `rate`, `total` and the rule `scrap` divide integers with `/`, so 20 / 100 is 0. `total` keeps a sum in its state.
* `ovens` is held. Its register list has a column `Multiplier`, which does not apply.
* The app `quality` divides in its stage `yield` and its rule `waste`. Its stage `dryers` is held.

The app was deployed from the signed archives in `releases/`, whose private key was discarded:

| Release | `version` | Query | Encoding of the list |
|---|---|---|---|
| 1.0 | 1 | in a `${file:…}`, with `total / 6` | declared |
| 1.1 | none | `total / 7` | declared |
| 1.2, current | none | `total / 8` | not declared |

All lists were saved as Windows-1252, and `ovens` does not declare that either. `keeper` has the deprecated key `cpus`.
The stages run without their files being applied again: they do not depend on the original directory, and reach their
devices through a link in `${data_dir}`. Only the rule `scrap` cannot start.

`expected.json` has the responses of 0.6.0, whose queries ignored the platform's zone. Nothing in the home expires.
"""

import json
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pytest

from headworks.client import Client
from headworks.connector_api.lists import device_lists
from headworks.model.digests import config_digest
from headworks.model.specs import PlatformSpec
from support.cli import Site, site
from support.modbus import modbus_server
from support.older_homes import HOMES, assert_responses_kept, broker, response, restore_backup, stored_units, unpack
from support.stages import produce, values
from support.waiting import wait_for

HOME = "9fc39e59/unversioned"
RELEASES = HOMES / "9fc39e59/releases"
EXPECTED = json.loads((HOMES / HOME / "expected.json").read_text())
COUNTS = {"key": "line-1", "scrap": 20, "total": 100}
YIELDS = dict(
    zip(("1.0", "1.1", "1.2"), EXPECTED["topics"]["yields"], strict=False)
)  # each release's result for COUNTS


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as unpacked:
        unpack(HOME, unpacked)
        yield unpacked


def test_the_home_opens_whole_and_keeps_its_results(here: Site) -> None:
    check_contents(here)
    check_division(here)
    check_lists(here)
    for release in ("1.0", "1.2"):
        here.hw("upgrade", "quality", release).good()
        check_release(here, release)


def test_the_backup_restores_whole_and_keeps_its_results(here: Site) -> None:
    restore_backup(here)
    check_contents(here)
    check_division(here)
    check_lists(here)
    here.hw("rollback", "quality").good()
    check_release(here, "1.1")


def test_a_signed_release_is_verified_and_deployed_with_the_current_division() -> None:
    with site() as here:
        here.up("topics: {counts: {}, yields: {}, dryers: {}}")
        (here.home / "modules").mkdir(exist_ok=True)
        shutil.copy(RELEASES / "allowed_signers", here.home / "modules")

        swapped = here.root / "quality-1.1.tar.gz"
        shutil.copy(RELEASES / "quality-1.0.tar.gz", swapped)
        shutil.copy(RELEASES / "quality-1.1.tar.gz.sig", here.root)
        assert "signature verification failed" in here.hw("deploy", str(swapped)).err

        with device_on_bus(here, "modules/quality/data"):
            here.hw("deploy", str(RELEASES / "quality-1.1.tar.gz")).good()
            check_next_poll(here, "dryers", after=0)
        (deployed,) = response(here, "releases", "quality")["releases"]
        assert "signed by anna@example.org" in deployed["source"]
        check_release(here, "1.1", {"yield": 0.8, "boxes": 100 / 7})


def check_contents(here: Site) -> None:
    here.hw("up", "-d", folder=here.root).good()
    spec = msgspec.convert(Client(here.home).config()["spec"], PlatformSpec)
    assert config_digest(spec) == spec.digest
    assert_responses_kept(here, json.loads(re.sub(r"[\d-]{10} [\d:.]+\+00", in_zone, json.dumps(EXPECTED))))
    if 0 in os.sched_getaffinity(0):
        assert os.sched_getaffinity(here.until("keeper", "ready")["pid"]) == {0}


def in_zone(utc: re.Match[str]) -> str:
    local = datetime.fromisoformat(utc[0]).astimezone(ZoneInfo("Europe/Berlin"))
    return f"{local:%F %H}{utc[0][13:-3]}{local:%z}"[:-2]


def check_division(here: Site) -> None:
    """The second record violates the rule, which shows that the rule has also seen the first."""
    produce(broker(here), "counts", [COUNTS, {"key": "line-3", "scrap": 100, "total": 100}])
    assert added(here, "rates", 2)[0] == {"rate": 0, "exact": 0.2, "negative": -6, "unit": "kg/h"}
    assert added(here, "totals", 2) == [{"boxes": 36 + 12}, {"boxes": 12}]
    assert added(here, "yields", 2)[0] == YIELDS["1.2"] == {"yield": 0, "boxes": 12}

    def violations() -> set[str]:
        alerts = Client(here.home).call("GET", "/v1/alerts?all=1")["alerts"]
        return {alert["key"] for alert in alerts if alert["rule"].endswith("waste")}

    wait_for(lambda: "line-3" in violations(), "the new alarm")
    assert violations() == {"line-2", "line-3"}


def check_lists(here: Site) -> None:
    with device_on_bus(here, "volumes/main/ovens", "modules/quality/data"):
        for stage, topic in (("ovens", "ovens"), ("quality/dryers", "dryers")):
            here.hw("unhold", stage).good()
            check_next_poll(here, topic, after=len(EXPECTED["topics"][topic]))
            here.hw("hold", stage).good()


def check_next_poll(here: Site, topic: str, *, after: int) -> None:
    def good_polls() -> list[dict[str, Any]]:
        return [poll for poll in values(broker(here), topic)[after:] if poll["quality"] == "good"]

    def units() -> list[str]:
        devices = response(here, "values", "devices")["devices"]
        live = [device for device in devices if device["topic"] == topic and device["running"]]
        return [reading["unit"] for device in live for reading in device["readings"]]

    assert wait_for(good_polls, f"a poll of {topic}")[0] == {"celsius": 230.1, "quality": "good"}
    assert wait_for(units, f"the device of {topic}") == ["°C"]


def check_release(here: Site, release: str, result: dict[str, float] | None = None) -> None:
    """By default, the result is the one that 0.6.0 computed."""
    before = len(values(broker(here), "yields"))
    produce(broker(here), "counts", [COUNTS])
    assert wait_for(lambda: values(broker(here), "yields")[before:], f"a result of {release}") == [
        result or YIELDS[release]
    ]
    registers = device_lists.unpack(stored_units(here)["quality/dryers"]["stage"]["tags"])
    assert [(row["name"], row["unit"]) for row in registers] == [("celsius", "°C")]


@contextmanager
def device_on_bus(here: Site, *data_directories: str) -> Iterator[None]:
    """Serve Modbus on a serial line, and link it into these directories of the home."""
    line = here.root / "bus"
    with modbus_server(line, "rtu"):
        for directory in data_directories:
            link = Path(here.home, directory, "bus")
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(line)
        yield


def added(here: Site, topic: str, count: int) -> list[dict[str, Any]]:
    """Wait for so many records after those that 0.6.0 wrote."""
    released = len(EXPECTED["topics"][topic])
    wait_for(lambda: len(values(broker(here), topic)) >= released + count, f"new records of {topic}")
    return values(broker(here), topic)[released:]
