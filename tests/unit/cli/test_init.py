"""The files that `hw init` writes and preserves."""

import json
import shlex
import subprocess
import sys
from pathlib import Path

import jsonschema
import pytest
import yaml
from click.testing import CliRunner, Result
from hatchling.builders.wheel import WheelBuilder

import headworks
from headworks.cli.commands.init import EXAMPLES, init, missing, packaged
from headworks.cli.context import CliContext
from headworks.config import validate
from headworks.errors import Conflict

ROOT = Path(__file__).parents[3]


def call(*words: str) -> Result:
    return CliRunner().invoke(init, words, obj=CliContext(), catch_exceptions=False)


def committed(folder: str) -> set[str]:
    """The files of a directory, except generated ones."""
    done = subprocess.run(["git", "ls-files", folder], cwd=ROOT, capture_output=True, text=True, check=True)
    return set(done.stdout.split())


def test_init_creates_a_valid_platform_named_after_its_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".headworks/taken/runtime").mkdir(parents=True)
    for folder, name in (("My shop", "My-shop"), ("taken", "taken-2"), ("2026", "2026"), ("店", "platform")):
        done = call(str(tmp_path / folder))
        assert done.output.splitlines()[-1] == f"next: hw up {shlex.quote(str(tmp_path / folder))}"
        file = tmp_path / folder / "platform.yaml"
        assert validate([file]) == ()
        document = yaml.safe_load(file.read_text())
        assert (str(document["platform"]), len(document["services"]), len(document["tasks"])) == (name, 1, 1)
        line, schema = file.read_text().splitlines()[0], json.loads((file.parent / "platform.schema.json").read_text())
        assert line == "# yaml-language-server: $schema=platform.schema.json"
        jsonschema.Draft202012Validator(schema).validate(document | {"platform": name})


def test_init_overwrites_nothing(tmp_path: Path) -> None:
    for number, (there, words) in enumerate(
        (("platform.yaml", ()), ("platform.yml", ()), ("report.py", ("--example", "station")))
    ):
        folder = tmp_path / str(number)
        folder.mkdir()
        (folder / there).write_text("mine")
        with pytest.raises(Conflict, match=f"{there}: the file already exists"):
            call(*words, str(folder))
        assert [(file.name, file.read_text()) for file in folder.iterdir()] == [(there, "mine")]
    with pytest.raises(Conflict, match="it is a file"):
        call(str(tmp_path / "0/platform.yaml"))


def test_init_keeps_an_existing_schema(tmp_path: Path) -> None:
    (tmp_path / "platform.schema.json").write_text("{}")
    assert "wrote" in call(str(tmp_path)).output
    assert (tmp_path / "platform.schema.json").read_text() == "{}"


@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example_is_copied_whole(name: str, tmp_path: Path) -> None:
    answer = json.loads(call("--example", name, str(tmp_path / "new"), "--json").output)
    source = f"examples/{EXAMPLES[name].directory or name}"
    expected = {file.removeprefix(f"{source}/") for file in committed(source)}
    assert {str(Path(file).relative_to(tmp_path / "new")) for file in answer["files"]} == expected
    assert all((tmp_path / "new" / file).read_bytes() == (ROOT / source / file).read_bytes() for file in expected)


@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example_is_a_valid_platform(name: str, tmp_path: Path) -> None:
    call("--example", name, str(tmp_path))
    file = tmp_path / "platform.yaml"
    if name == "patroni":  # an addition to an existing platform
        file.write_text(f"{file.read_text()}platform: plant\n")
    assert validate([file]) == ()


@pytest.mark.parametrize("name", ["station", "plant"])
def test_the_station_is_the_example_of_the_readme(name: str, tmp_path: Path) -> None:
    call("--example", name, str(tmp_path))
    assert (tmp_path / "platform.yaml").read_text() == (ROOT / "examples/station/platform.yaml").read_text()


def test_compiled_files_are_no_part_of_an_example(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("platform.yaml", "__pycache__/read.cpython-313.pyc"):
        (tmp_path / "examples/chain" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "examples/chain" / name).touch()
    monkeypatch.setattr("headworks.cli.commands.init.packaged", lambda folder: tmp_path / folder)
    call("--example", "chain", str(tmp_path / "new"))
    assert [file.name for file in (tmp_path / "new").iterdir()] == ["platform.yaml"]


def test_all_examples_are_listed() -> None:
    directories = {example.directory or name for name, example in EXAMPLES.items()}
    assert {file.split("/")[1] for file in committed("examples")} == directories
    listed = call("--list").output
    assert all(name in listed for name in EXAMPLES)


def test_one_command_installs_the_missing_extras(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("paho", "duckdb"):
        monkeypatch.setitem(sys.modules, module, None)
    monkeypatch.setenv("HEADWORKS_INSTALL_EXTRAS", "0")
    (command,) = missing(EXAMPLES["pipeline"])
    assert "paho-mqtt" in command and "duckdb" in command


def test_the_pipeline_tutorial_shows_the_example() -> None:
    assert (ROOT / "examples/pipeline/platform.yaml").read_text() in (ROOT / "docs/tutorials/pipeline.md").read_text()


def test_the_wheel_contains_examples_and_schemas(tmp_path: Path) -> None:
    """They must be in the directories that `hw init` searches."""
    (wheel,) = WheelBuilder(str(ROOT)).build(directory=str(tmp_path), versions=["standard"])
    from zipfile import ZipFile

    names = set(ZipFile(wheel).namelist())
    assert {f"headworks/{file}" for file in committed("examples") | committed("schemas")} <= names
    assert not any("__pycache__" in name for name in names)
    is_installed = (Path(headworks.__file__).parent / "schemas").is_dir()
    assert packaged("schemas") == (Path(headworks.__file__).parent if is_installed else ROOT) / "schemas"
