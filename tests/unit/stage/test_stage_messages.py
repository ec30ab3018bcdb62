"""Plans, warnings and errors name the keys that a stage has in the file."""

from pathlib import Path

import pytest

from headworks.config.building.host_checks import Checks
from headworks.config.loading import load
from headworks.config.planning import plan
from headworks.errors import Refused
from headworks.model.digests import run_digest
from headworks.model.specs import PlatformSpec
from headworks.streams.client.connect import connect
from headworks.streams.kafka.connection import ClusterConnection
from support.ports import free_port

QUERY = "to: b, sql: select n from records"


def platform(folder: Path, keys: str, more: str = "") -> PlatformSpec:
    text = f"version: 2\nplatform: p\ntopics: {{a: {{}}}}\nstages:\n  s: {{from: a, {keys}}}\n  {more}\n"
    (folder / "platform.yaml").write_text(text)
    return load(str(folder), checks=Checks()).spec


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("to: b", "to: [b, c]", "to: b → b c"),
        ("to: b", "to: b, command: [cat]", "command: (none) → cat"),
        ("to: b, instances: 2", "to: b, instances: 3", "instances: 2 → 3"),
        (f"{QUERY}, window: 1m", f"{QUERY}, window: 2m", "window: 1m → 2m"),
        (QUERY, f"{QUERY}, bypass: true", "bypass: false → true"),
        ('to: "kafka://k/t"', 'to: "kafka://k/t?security.protocol=SSL"', "to: settings changed for kafka://k:9092/t"),
    ],
)
def test_a_plan_uses_configuration_key_names(tmp_path: Path, old: str, new: str, why: str) -> None:
    (change,) = plan(platform(tmp_path, old), platform(tmp_path, new)).changes
    assert (change.step, change.why) == ("restart", (why,))


def test_no_restart_is_planned_for_the_neighbour_of_a_new_stage(tmp_path: Path) -> None:
    old, new = platform(tmp_path, "to: b"), platform(tmp_path, "to: b", "t: {from: b, to: c}")
    assert run_digest(old.units["main/s"]) == run_digest(new.units["main/s"])
    change = plan(old, new).changes[0]
    assert (change.step, change.why) == ("reload", ("other stages in its chain changed",))


@pytest.mark.parametrize("setting", ["ca", "certificate", "key"])
@pytest.mark.parametrize("content", ["", "<html>"])
def test_an_invalid_pem_file_is_reported_before_startup(tmp_path: Path, setting: str, content: str) -> None:
    (tmp_path / "x.pem").write_text(content)
    platform(tmp_path, f'to: "kafka://k/t?security.protocol=SSL&ssl.{setting}.location=x.pem"')
    assert f"{tmp_path}/x.pem: the file is not in PEM format" in str(load(str(tmp_path), checks=Checks.here()).warnings)


def test_a_ca_directory_is_accepted(tmp_path: Path) -> None:
    platform(tmp_path, 'to: "kafka://k/t?security.protocol=SSL&ssl.ca.location=."')
    assert not load(str(tmp_path), checks=Checks.here()).warnings


def test_a_hint_points_to_the_location_of_the_settings(tmp_path: Path) -> None:
    address = f"kafka://127.0.0.1:{free_port()}?security.protocol=SSL&ssl.ca.location={tmp_path}/none.pem"
    for location, hint in ((address, "the `kafka://` address"), (ClusterConnection.from_url(address), "`engines: ")):
        with pytest.raises(Refused, match=hint), connect(location, 0.0) as client:
            client.topics()
