"""The `version` of a file reaches its stages, and a change of it restarts and reports only the affected ones."""

from pathlib import Path

import pytest

from headworks.cli.plan_output import plan_lines, plan_response
from headworks.cli.text import Display
from headworks.config import Checks, ConfigError, load, plan
from headworks.config.deployed_app import PlatformContext, load_app
from headworks.config.required_format import required_format
from headworks.model.codec import decode_state, encode_entry
from headworks.model.digests import run_digest
from headworks.model.keys import PLATFORM_KEY
from headworks.model.specs import PlatformSpec
from headworks.model.state import State
from support.config import loaded_from

UNITS = """
topics:
  counts: {}
  energy: {schema: {file: energy.json, convert: {"1.0": select wh / 1000 as kwh from records}}}
stages:
  rate: {from: counts, to: rates, sql: select scrap / total as rate from records}
  whole: {from: counts, to: wholes, sql: select scrap * 2 as twice from records}
alerts:
  rules:
    scrap: {topic: counts, when: scrap / total > 0.05}
    many: {topic: counts, when: scrap > 5}
services:
  web: {command: [sleep, "1"]}
"""


@pytest.fixture(autouse=True)
def schema(tmp_path: Path) -> None:
    (tmp_path / "energy.json").write_text('{"type": "object", "version": "2.0"}')


def platform(directory: Path, version: int, text: str = UNITS) -> PlatformSpec:
    return loaded_from(directory, f"version: {version}\nplatform: p\n{text}").spec


def editions(spec: PlatformSpec) -> set[int]:
    stages = {unit.stage.edition for unit in spec.units.values() if unit.stage}
    return stages | {topic.schema.edition for topic in spec.topics.values() if topic.schema}


def test_a_file_without_a_version_has_version_1(tmp_path: Path) -> None:
    spec = loaded_from(tmp_path, f"platform: p\n{UNITS}").spec
    assert spec.digest == platform(tmp_path, 1).digest
    assert (spec.edition, editions(spec), required_format([spec])[0]) == (1, {1}, 5)


def test_version_2_reaches_stages_rules_and_converters(tmp_path: Path) -> None:
    spec = platform(tmp_path, 2)
    assert (spec.edition, editions(spec), required_format([spec])[0]) == (2, {2}, 7)


def test_the_version_and_the_zone_are_stored(tmp_path: Path) -> None:
    state = State()
    state.spec = platform(tmp_path, 2, "zone: Asia/Tokyo")
    stored = decode_state([(PLATFORM_KEY, encode_entry(state, PLATFORM_KEY) or b"")]).spec
    assert stored is not None and (stored.edition, stored.zone) == (2, "Asia/Tokyo")
    assert plan(stored, platform(tmp_path, 2, "zone: Europe/Berlin")).changed


@pytest.mark.parametrize(("outer", "own"), [(1, 2), (2, 1)])
def test_an_app_has_its_own_version(tmp_path: Path, outer: int, own: int) -> None:
    (tmp_path / "app.yaml").write_text(f"{'version: 2' if own == 2 else ''}\napp: shop\n{UNITS}")
    included = platform(tmp_path, outer, "include: app.yaml")
    assert (included.edition, editions(included)) == (outer, {own})
    deployed = load_app(tmp_path, PlatformContext(platform(tmp_path, outer, ""), str(tmp_path)), Checks()).spec
    assert (deployed.edition, editions(deployed)) == (own, {own})


@pytest.mark.parametrize("is_overlay", [False, True])
@pytest.mark.parametrize(
    ("first", "other", "expected"),
    [
        ("version: 2", "", 2),
        ("version: 2", "version: 2", 2),
        ("", "version: 1", 1),
        ("version: 2", "version: 1", None),
        ("version: 2", "version: null", None),
        ("", "version: 2", None),
    ],
)
def test_another_file_cannot_change_the_version(
    tmp_path: Path, first: str, other: str, expected: int | None, is_overlay: bool
) -> None:
    (tmp_path / "more.yaml").write_text(f"{other}\n{UNITS}")
    (tmp_path / "platform.yaml").write_text(f"{first}\nplatform: p\n{'' if is_overlay else 'include: more.yaml'}")
    paths = [tmp_path, tmp_path / "more.yaml"] if is_overlay else [tmp_path]
    if expected is None:
        with pytest.raises(ConfigError) as raised:
            load(paths)
        assert [error.message[:21] for error in raised.value.errors] == ["this file has version"]
    else:
        assert editions(load(paths).spec) == {expected}


@pytest.mark.parametrize(("old_version", "new_version", "quotient"), [(1, 2, "is 3.5."), (2, 1, "is 3.")])
def test_a_new_version_restarts_and_names_only_the_affected_units(
    tmp_path: Path, old_version: int, new_version: int, quotient: str
) -> None:
    old, new = platform(tmp_path, old_version), platform(tmp_path, new_version)
    planned, reason = plan(old, new), f"version: {old_version} → {new_version}"
    steps = {change.unit: (change.step, change.why) for change in planned.changes if change.step != "none"}
    assert steps == dict.fromkeys(["main/rate", "main/alert-scrap", "main/alert-many"], ("restart", (reason,)))
    assert {name for name, unit in new.units.items() if run_digest(unit) != run_digest(old.units[name])} == set(steps)
    (setting,) = plan_response(planned)["settings"]
    effects = {effect["area"]: effect["units"] for effect in setting["effects"]}
    assert effects.pop("alarms") == ["alert-many", "alert-scrap"]
    assert effects == {"division": ["alert-scrap", "rate", "topic energy"], "plans": []}
    heading, version, _, division, _ = plan_lines(planned, Display(0, None, False, False))[-5:]
    assert (heading, version) == ("CHANGED BEHAVIOUR", f"  {reason}")
    assert division.startswith("    alert-scrap, rate, topic energy: ") and quotient in division


def test_the_plan_reports_the_zone_unless_it_is_utc(tmp_path: Path) -> None:
    (setting,) = plan(*(platform(tmp_path, version, "zone: Asia/Tokyo") for version in (1, 2))).settings
    assert [effect.area for effect in setting.effects or ()] == ["time zone", "plans"]


def test_the_plan_reports_the_version_of_an_included_app(tmp_path: Path) -> None:
    specs = []
    for version in (1, 2):
        (tmp_path / "app.yaml").write_text(f"version: {version}\napp: shop\n{UNITS}")
        specs.append(platform(tmp_path, 1, "include: app.yaml"))
    (setting,) = plan(*specs).settings
    assert str(setting) == "apps.shop.version: 1 → 2"
    assert [effect.units for effect in setting.effects or ()] == [
        ["shop/alert-many", "shop/alert-scrap"],
        ["shop/alert-scrap", "shop/rate", "topic energy"],
    ]


def test_a_new_platform_has_no_change_of_version(tmp_path: Path) -> None:
    assert [setting for setting in plan(None, platform(tmp_path, 2)).settings if setting.key == "version"] == []
