"""Class inheritance, file layers, and the origin of each effective value."""

import os
from pathlib import Path

import pytest

from headworks.config import load, settings
from headworks.errors import NotFound, Refused
from headworks.model.scheduling.triggers import Cron, Every, Manual, OnStart
from headworks.model.specs import Ready, UnitSpec
from support.config import loaded_from

HEAD = "platform: p\n"


def unit(folder: Path, text: str, name: str = "main/web") -> UnitSpec:
    return loaded_from(folder, HEAD + text).spec.units[name]


def test_a_unit_overrides_its_class_and_a_class_its_parent(tmp_path: Path) -> None:
    text = """
classes:
  low: {nice: 1, env: {A: low, B: low}, restart: {backoff: 1s, backoff_max: 9s}, command: [one, two]}
  high: {class: low, env: {B: high}, restart: {backoff: 2s}}
services:
  web: {class: high, env: {C: own}, command: [three]}
"""
    web = unit(tmp_path, text)
    assert web.env == {"A": "low", "B": "high", "C": "own"}
    assert (web.nice, web.restart.backoff_s, web.restart.backoff_max_s, web.command) == (1, 2.0, 9.0, ("three",))


def test_every_effective_value_records_its_origin(tmp_path: Path) -> None:
    text = "classes:\n  c:\n    nice: 1\nservices:\n  web:\n    class: c\n    command: [sh]\n"
    loaded = loaded_from(tmp_path, HEAD + text)
    file = tmp_path / "platform.yaml"
    origins = {path: str(node.location) for path, node in loaded.leaves()}
    assert origins["services.web.nice"] == f"{file}:4"
    assert origins["services.web.command"] == f"{file}:8"
    shown = {setting.path: (setting.value, setting.origin) for setting in settings(loaded)}
    assert shown["services.web.nice"] == ("1", f"{file}:4")
    assert shown["services.web.stop.grace"] == ("10s", "default")


def test_null_unsets_the_value_of_a_lower_layer(tmp_path: Path) -> None:
    text = "classes:\n  c: {nice: 1, env: {A: a, B: b}}\n"
    text += "services:\n  web: {class: c, command: [sh], nice: null, env: {A: null}}"
    web = unit(tmp_path, text)
    assert (web.nice, web.env) == (None, {"B": "b"})


def test_another_kind_of_readiness_replaces_that_of_the_class(tmp_path: Path) -> None:
    text = "classes:\n  c: {ready: {notify: 5s}}\nservices:\n  web: {class: c, command: [sh], ready: {alive: 3s}}"
    assert unit(tmp_path, text).ready == Ready(kind="alive", alive_s=3.0)


def test_later_files_override_earlier_and_included_files(tmp_path: Path) -> None:
    (tmp_path / "below.yaml").write_text("vars: {a: below, b: below, c: below}\n")
    (tmp_path / "above.yaml").write_text("vars: {c: above}\nservices:\n  web: null\n")
    text = "include: below.yaml\nvars: {b: own, c: own}\nservices:\n  web: {command: [sh]}\n  db: {command: [sh]}\n"
    (tmp_path / "platform.yaml").write_text(HEAD + text)
    loaded = load([tmp_path, tmp_path / "above.yaml"])
    assert loaded.spec.vars == {"a": "below", "b": "own", "c": "above"}
    assert list(loaded.spec.units) == ["main/db"]
    assert [Path(file).name for file in loaded.files] == ["platform.yaml", "below.yaml", "above.yaml"]


def test_paths_are_relative_to_the_declaring_file(tmp_path: Path) -> None:
    (tmp_path / "more").mkdir()
    (tmp_path / "more" / "more.yaml").write_text("classes: {c: {directory: data}}\nservices:\n  db: {command: [sh]}\n")
    loaded = loaded_from(tmp_path, HEAD + "include: [more/more.yaml]\nservices:\n  web: {class: c, command: [sh]}\n")
    assert loaded.spec.units["main/web"].directory == str(tmp_path / "more" / "data")
    assert loaded.spec.units["main/db"].directory == str(tmp_path / "more")


def test_two_apps_can_use_the_same_unit_name(tmp_path: Path) -> None:
    services = "services:\n  web: {command: [sh, '${x}', '${app}/${unit}']}\n"
    (tmp_path / "app.yaml").write_text("app: other\nvars: {x: theirs}\n" + services)
    loaded = loaded_from(tmp_path, HEAD + "include: app.yaml\nvars: {x: ours}\n" + services)
    assert loaded.spec.units["main/web"].command == ("sh", "ours", "main/web")
    assert loaded.spec.units["other/web"].command == ("sh", "theirs", "other/web")
    assert "apps.other.services.web.command" in dict(loaded.leaves())


def test_triggers_default_by_kind_and_take_lists(tmp_path: Path) -> None:
    text = """
zone: Europe/Paris
services:
  web: {command: [sh]}
tasks:
  a: {command: [sh]}
  b: {command: [sh], trigger: [on-start, {every: 5m, missed: skip}, {cron: 0 6 * * Wed-Sun}]}
  c: {command: [sh], zone: Asia/Tokyo, trigger: {cron: 0 6 * * *}}
"""
    units = loaded_from(tmp_path, HEAD + text).spec.units
    assert (units["main/web"].triggers, units["main/a"].triggers) == ((OnStart(),), (Manual(),))
    every, cron = Every(every_s=300.0, missed="skip"), Cron(expression="0 6 * * Wed-Sun", zone="Europe/Paris")
    assert units["main/b"].triggers == (OnStart(), every, cron)
    assert units["main/c"].triggers == (Cron(expression="0 6 * * *", zone="Asia/Tokyo"),)


def test_a_task_deadline_uses_the_zone_of_the_task(tmp_path: Path) -> None:
    text = """
zone: Europe/Paris
tasks:
  a: {command: [sh], finish_by: 06:00}
  b: {command: [sh], finish_by: 06:00, zone: Asia/Tokyo}
  c: {command: [sh], finish_by: {time: 06:00, zone: Europe/London}}
"""
    due = [unit.finish_by for unit in loaded_from(tmp_path, HEAD + text).spec.units.values()]
    assert [deadline.at.zone for deadline in due if deadline] == ["Europe/Paris", "Asia/Tokyo", "Europe/London"]


def test_a_watched_directory_is_recursive(tmp_path: Path) -> None:
    watch = unit(tmp_path, "services:\n  web: {command: [sh], watch: [config/, '*.toml']}").watch
    assert watch is not None
    assert watch.files == ((f"{tmp_path}/config/", "**/*"), (f"{tmp_path}/", "*.toml"))


def test_a_missing_file_is_not_found(tmp_path: Path) -> None:
    with pytest.raises(NotFound, match=r"cannot find .*platform\.yaml"):
        load(tmp_path)


def test_an_undecodable_directory_name_is_refused(tmp_path: Path) -> None:
    folder = tmp_path / os.fsdecode(b"gr\xf6\xdfe")
    folder.mkdir()
    with pytest.raises(Refused, match="not valid UTF-8"):
        loaded_from(folder, HEAD)


def test_a_glob_includes_matching_files_in_name_order(tmp_path: Path) -> None:
    (tmp_path / "units [a]").mkdir()
    for name, nice in (("b.yaml", 2), ("a.yaml", 1), (".hidden.yaml", 9), ("b.yaml~", 9)):
        (tmp_path / "units [a]" / name).write_text(f"services: {{web: {{command: [sh], nice: {nice}}}}}")
    head = "platform: p\ninclude: "
    result = loaded_from(tmp_path, head + "units*/*.yaml")
    assert [os.path.basename(file) for file in result.files] == ["platform.yaml", "a.yaml", "b.yaml"]
    assert (result.spec.units["main/web"].nice, result.folders) == (2, (str(tmp_path),))
    assert loaded_from(tmp_path, head + '"*.yaml"').files == (str(tmp_path / "platform.yaml"),)
    (warning,) = loaded_from(tmp_path, head + "unit/*.yaml").warnings
    assert warning.message == "no file matches `unit/*.yaml`"
