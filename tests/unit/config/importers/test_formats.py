"""Files of Copo and murmur are recognised however their keys are written, as commit 423e72b read them all."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from headworks.config import ConfigError
from headworks.config.importers import convert
from headworks.errors import Refused

APPLICATION = '[application]\nname = "p"\n'
PROCESS = 'name = "a"\nexecutable_path = "run"\n'
PROCESSES = '"processes": [{"name": "a", "script": "run"}]'


def imported(folder: Path, name: str, text: str) -> Any:
    (folder / name).write_bytes(text.encode())
    return yaml.safe_load(convert(folder / name).text)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("PLANT.TOML", f"{APPLICATION}[[processes]]\n{PROCESS}"),
        ("plant.toml", f"{APPLICATION}  [[ processes ]]\n{PROCESS}"),
        ("plant.toml", f"{APPLICATION}[[Processes]]\n{PROCESS}"),
        ("plant.toml", f'processes = [{{name = "a", executable_path = "run"}}]\n{APPLICATION}'),
        ("plant.toml", f"{APPLICATION}[[processes]]\n{PROCESS}[supervisord]\n"),
    ],
)
def test_a_copo_file_is_imported(tmp_path: Path, name: str, text: str) -> None:
    assert imported(tmp_path, name, text)["tasks"] == {"a": {"command": ["run"], "trigger": "manual"}}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("MODEL.JSON", f"{{{PROCESSES}}}"),
        ("model.json", f"{{ {PROCESSES} }}"),
        ("model.json", f'{{"site": "north", {PROCESSES}}}'),
        ("model.json", f"{{{PROCESSES.replace('pro', 'Pro')}}}"),
        ("model.json", f'{{"apps": [], {PROCESSES}}}'),
        ("process.json", f'{{"site": "north", {PROCESSES}}}'),
        ("model.conf", "processes.name = a\nprocesses.script = run\n"),
    ],
)
def test_a_murmur_model_is_imported(tmp_path: Path, name: str, text: str) -> None:
    assert imported(tmp_path, name, text)["services"] == {"a": {"command": ["run"]}}


def test_a_model_without_processes_gives_its_classes_and_variables(tmp_path: Path) -> None:
    assert imported(tmp_path, "a.conf", "classes.ems.script = run")["classes"] == {"ems": {"command": ["run"]}}
    assert imported(tmp_path, "b.conf", "magic-variables.site = north")["vars"] == {"site": "north"}


@pytest.mark.parametrize(("kind", "meant"), [(" ems.a ", "ems-a"), ("ems-a", "ems-a"), ("ems a", "ems-a-2")])
def test_a_class_is_found_by_its_own_name_or_else_by_its_new_one(tmp_path: Path, kind: str, meant: str) -> None:
    classes = 'classes: {"ems.a": {script: one}, "ems a": {script: two}}'
    config = imported(tmp_path, "model.conf", f'{classes}\nprocesses: [{{name: a, type: "{kind}"}}]')
    assert config["services"] == {"a": {"class": meant}}


@pytest.mark.parametrize(("name", "text"), [("package.json", '{"name": "a"}'), ("Cargo.toml", "[package]\n")])
def test_other_json_and_toml_is_refused(tmp_path: Path, name: str, text: str) -> None:
    with pytest.raises(Refused, match="unrecognized format"):
        imported(tmp_path, name, text)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("a = = 1", "invalid TOML: invalid value"),
        ("a = " + "9" * 5000, "a number in this file has too many digits"),
    ],
    ids=["syntax", "digits"],
)
def test_an_error_in_a_copo_file_is_reported(tmp_path: Path, line: str, message: str) -> None:
    with pytest.raises(ConfigError) as error:
        imported(tmp_path, "PLANT.TOML", f"  [[processes]]\n{line}\n")
    assert [mistake.message for mistake in error.value.errors] == [message]
