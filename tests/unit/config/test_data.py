"""`data:` in platform.yaml and in deployed apps, and the directories that it declares."""

from pathlib import Path

import pytest

from headworks.config import Checks, RunFacts, expand_unit
from headworks.config.deployed_app import LoadedApp, PlatformContext, load_app
from headworks.config.reading.diagnostics import ConfigError
from headworks.errors import Refused
from headworks.host.data_directories import DataDirectory, prepare_data_dir
from headworks.model.digests import run_digest
from headworks.model.specs import PlatformSpec, UnitSpec
from support.config import loaded_from

HOOKS = "ready: {tcp: 5432}, data: {directory: db, dump: [dump], load: [load]}"


def platform_unit(directory: Path, settings: str, variables: str = "") -> UnitSpec:
    text = f"version: 2\nplatform: p\nvars: {{{variables}}}\nservices:\n  db: {{{settings}}}\n"
    return loaded_from(directory, text).spec.units["main/db"]


def app(home: Path, settings: str, other: str = "") -> LoadedApp:
    release = home / "modules/shop/version/1"
    release.mkdir(parents=True, exist_ok=True)
    units = f"  db: {{command: [db, '${{data_dir}}'], {settings}}}\n  web: {{command: [web], {other}}}\n"
    (release / "app.yaml").write_text(f"version: 2\napp: shop\nservices:\n{units}")
    return load_app(release, PlatformContext(PlatformSpec("p", {}, root="/srv"), str(home)), Checks())


def test_the_data_directory_follows_the_home(tmp_path: Path) -> None:
    unit = platform_unit(tmp_path, "command: [db, '${rows}'], data: true", "rows: '${data_dir}/rows'")
    assert expand_unit(unit, RunFacts("/new", "main/db#1", 0)).argv == (
        "db",
        f"{DataDirectory('/new', unit).path}/rows",
    )
    with pytest.raises(ConfigError) as error:
        platform_unit(tmp_path, "command: [db, '${data_dir}'], data: false")
    assert "data: true" in error.value.errors[0].hint


def test_a_user_variable_named_data_dir_keeps_working(tmp_path: Path) -> None:
    assert platform_unit(tmp_path, "command: [db, '${data_dir}']", "data_dir: /srv").command == ("db", "/srv")
    with pytest.raises(ConfigError) as error:
        platform_unit(tmp_path, "command: [db], data: true", "data_dir: /srv")
    assert "both define" in error.value.errors[0].message


def test_adding_data_to_an_app_neither_moves_nor_restarts_anything(tmp_path: Path) -> None:
    before, after = (app(tmp_path, settings).spec.units["shop/db"] for settings in ("", HOOKS))
    assert run_digest(before) == run_digest(after) and after.data is not None


def test_a_movable_unit_that_uses_the_data_directory_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as error:
        app(tmp_path, "node: any", "node: any")
    assert "`db` uses `${data_dir}` and may move" in error.value.errors[0].message
    assert not app(tmp_path, "node: north, data: true", "node: every, data: true").warnings


@pytest.mark.parametrize(
    ("settings", "other", "message"),
    [
        ("data: true, node: any", "", "cannot move"),
        ("data: true, node: [a, b]", "", "cannot move"),
        ("data: true, node: {site: north}", "", "cannot move"),
        ("data: /srv/db", "", "expected `true` or a map"),
        ("data: {directory: ../x}", "", "not a valid directory"),
        ("data: {exclude: /tmp}", "", "relative path"),
        ("data: {timeout: 0s}", "", "must be positive"),
        ("data: {dump: [dump]}", "", "set together"),
        ("data: {load_at_start: true}", "", "set together"),
        ("data: {dump: [dump], load: [load], load_at_start: true}", "", "mutually exclusive"),
        ("data: {dump: [dump], load_at_start: true}", "", "readiness check"),
        ("data: {dump: [dump], load: [load]}", "", "readiness check"),
        ("data: {dump: [dump], load: [load], backup: false}", "", "no effect"),
        (HOOKS.replace("directory: db, ", ""), "", "replace all of"),
        (HOOKS.replace("[dump]", "[dump, '${secret:db}']"), "", "would be visible"),
        (f"{HOOKS}, instances: 2", "", "one instance"),
        (HOOKS, "data: {directory: db}", "share a data directory"),
        (HOOKS, "data: {backup: false}", "share a data directory"),
    ],
)
def test_invalid_data_settings_are_rejected(tmp_path: Path, settings: str, other: str, message: str) -> None:
    with pytest.raises(ConfigError) as error:
        app(tmp_path, settings, other)
    assert [message in mistake.message for mistake in error.value.errors] == [True]


def test_a_restore_only_deletes_the_files_of_its_own_attempts(tmp_path: Path) -> None:
    (tmp_path / "runtime").mkdir()
    data_dir = DataDirectory(tmp_path, platform_unit(tmp_path, f"command: [db], {HOOKS}"))
    data_dir.prepare("main/db#1")
    rows = data_dir.path / "rows"
    rows.touch()
    data_dir.dump.touch()
    with pytest.raises(Refused, match="is not empty"):
        data_dir.prepare("main/db#2")
    with pytest.raises(Refused, match="no `load` command"):
        prepare_data_dir(str(tmp_path), platform_unit(tmp_path, "command: [db]"), "main/db#2")
    rows.unlink()
    data_dir.prepare("main/db#3")
    rows.touch()
    data_dir.prepare("main/db#3")
    assert rows.exists(), "a start may be prepared twice"
    data_dir.prepare("main/db#4")
    data_dir.commit_load("main/db#3")
    assert not rows.exists() and data_dir.dump.exists(), "a superseded run cannot commit"

    data_dir.path.rename(tmp_path / "attempt")
    data_dir.path.mkdir()
    rows.touch()
    with pytest.raises(Refused, match="is not empty"):
        data_dir.prepare("main/db#5")
