"""`volumes:` and `${volume:NAME}` in configuration files."""

from pathlib import Path

import pytest

from headworks.config.building.host_checks import Checks
from headworks.config.deployed_app import PlatformContext, load_app
from headworks.config.reading.diagnostics import ConfigError, errors_of
from headworks.host.data_directories import abandoned_data
from headworks.model.digests import run_digest
from headworks.model.specs import PlatformSpec
from headworks.model.supervision.volumes import VolumeSpec
from support.config import loaded_from


def configuration(volumes: str, settings: str = "") -> str:
    unit = f"{{command: [ls, '${{volume:frames}}'], {settings}}}"
    return f"platform: test\nvolumes: {{{volumes}}}\ntasks:\n  list: {unit}\n  other: {{command: [ls]}}\n"


def app(directory: Path, *nodes: str) -> PlatformSpec:
    units = "".join(f"  t{index}: {{command: [ls], node: {node}}}\n" for index, node in enumerate(nodes))
    text = "app: shop\nvolumes: {files: {}}\nvars: {path: '${volume:files}'}\nenv: {FILES: '${path}'}\ntasks:\n"
    (directory / "app.yaml").write_text(text + units)
    return load_app(directory, PlatformContext(platform=PlatformSpec("test", {}), home="/home"), Checks()).spec


def test_only_units_that_reference_a_volume_get_it(tmp_path: Path) -> None:
    loaded = loaded_from(tmp_path, configuration("frames: {size: 1GB, expire: 1h}, frame: {}"))
    assert loaded.spec.units["main/list"].volumes == (VolumeSpec("main/frames", 10**9, expire_s=3600),)
    assert loaded.spec.units["main/other"].volumes == ()
    assert [warning.message for warning in loaded.warnings] == ["no unit uses the volume `frame`"]


def test_a_new_size_changes_the_configuration_without_a_restart(tmp_path: Path) -> None:
    small, large = (loaded_from(tmp_path, configuration(f"frames: {{size: {n}GB}}")).spec for n in (1, 2))
    assert small.digest != large.digest
    assert run_digest(small.units["main/list"]) == run_digest(large.units["main/list"])


@pytest.mark.parametrize(
    ("volumes", "settings", "message"),
    [
        ("", "", "undefined volume `frames`"),
        ("frames: {size: 0}", "", "out of range"),
        ("frames: {kind: block}", "", "requires a size"),
        ("frames: {kind: block, size: 1GB, expire: 1d}", "", "no files to expire"),
        ("frames: {expire: 0s}", "", "at least 1s"),
        ("frames: {}, a.b: {}", "", "invalid volume name"),
        ("frames: {}", "trigger: {file: '${volume:frames}/*'}", "is not valid here"),
    ],
)
def test_invalid_volume_settings_are_rejected(tmp_path: Path, volumes: str, settings: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        loaded_from(tmp_path, configuration(volumes, settings))
    assert [message in error.message for error in caught.value.errors] == [True], caught.value.errors


@pytest.mark.parametrize(("nodes", "message"), [(["any"], "cannot move"), (["a", "b"], "but not their node")])
def test_a_volume_pins_its_units(tmp_path: Path, nodes: list[str], message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        app(tmp_path, *nodes)
    assert message in caught.value.errors[0].message


def test_leaving_a_volume_behind_causes_a_warning(tmp_path: Path) -> None:
    before, after = (app(tmp_path, node).units.values() for node in "ab")
    assert "its data is not copied" in next(abandoned_data(tmp_path, before, after))
    assert "shop/files becomes an orphan" in next(abandoned_data(tmp_path, before, []))


def with_data(*settings: str, volume: str = "{}") -> str:
    units = (f"  u{n}: {{command: [ls, '${{data_dir}}'], data: {data}}}\n" for n, data in enumerate(settings))
    return f"platform: test\nvars: {{name: v}}\nvolumes: {{v: {volume}}}\nservices:\n{''.join(units)}"


def test_a_data_size_adds_a_volume_without_a_restart_or_a_move(tmp_path: Path) -> None:
    plain, sized = (loaded_from(tmp_path, with_data(data)).spec.units["main/u0"] for data in ("true", "{size: 1GB}"))
    assert (plain.volumes, sized.volumes) == ((), (VolumeSpec("main/u0.data", 10**9),))
    assert run_digest(plain) == run_digest(sized)
    assert not [*abandoned_data(tmp_path, [plain], [sized]), *abandoned_data(tmp_path, [sized], [plain])]


def test_the_data_directory_can_be_a_named_volume(tmp_path: Path) -> None:
    unit = loaded_from(tmp_path, with_data("{volume: v}")).spec.units["main/u0"]
    assert unit.command[1] == "${home}/volumes/main/v.volume" and unit.volumes == (VolumeSpec("main/v"),)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (with_data("{size: 1MB}"), "out of range"),
        (with_data("{volume: other}"), "undefined volume `other`"),
        (with_data("{volume: '${name}'}"), "literal name"),
        (with_data("{volume: v, size: 1GB}"), "cannot be combined"),
        (with_data("{volume: v}", volume="{expire: 1d}"), "cannot hold a unit's data"),
        (with_data("{volume: v}", volume="{backup: false}"), "cannot hold a unit's data"),
        (with_data("{volume: v}", "{volume: v, snapshot: pause}"), "back it up differently"),
        ("platform: test\nvolumes: {v: {}}\nservices: {db: {use: redis, data: {volume: v}}}", "provisioned service"),
    ],
)
def test_invalid_data_volumes_are_rejected(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        loaded_from(tmp_path, text)
    assert message in str(errors_of(caught.value))


def test_a_deployed_app_limits_its_data_with_a_named_volume(tmp_path: Path) -> None:
    (tmp_path / "app.yaml").write_text("app: shop\nservices: {db: {command: [ls], data: {size: 1GB}}}")
    with pytest.raises(ConfigError) as caught:
        load_app(tmp_path, PlatformContext(platform=PlatformSpec("test", {}), home="/home"), Checks())
    assert "data: {volume: NAME}" in str(errors_of(caught.value))
