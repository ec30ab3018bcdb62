"""Locating the platform that a file describes agrees with `load`, however the file was saved."""

from pathlib import Path

import pytest

from headworks.config import load, platform_name
from headworks.config.reading.locate import FILE_NAMES, file_of
from headworks.config.reading.platform_name import name_of_platform
from headworks.errors import NotFound, Refused

UNITS = "tasks:\n  greet: {command: [echo, hello]}\n"
SAVED = {
    "first": f"platform: plant-7\n{UNITS}",
    "after the version": f"# ours\n\nversion: 2\nplatform: plant-7  # the old one\n{UNITS}",
    "last": f"{UNITS}platform: plant-7\n",
    "with a byte order mark": f"\ufeffplatform: plant-7\n{UNITS}",
    "with line ends of Windows": f"version: 2\nplatform: plant-7\n{UNITS}".replace("\n", "\r\n"),
    "with line ends of old Macs": f"version: 2\nplatform: plant-7\n{UNITS}".replace("\n", "\r"),
    "indented": "  platform: plant-7\n  tasks:\n    greet: {command: [echo, hello]}\n",
    "as JSON": '{\n  "version": 2,\n  "platform": "plant-7",\n  "tasks": {"greet": {"command": ["echo", "hello"]}}\n}',
    "as JSON in a line": '{"tasks": {"platform": {"command": ["echo"]}}, "platform": "plant-7"}',
    "in quotes": f"'platform' : \"plant-7\"\n{UNITS}",
    "in the next line": f"platform:\n  plant-7\n{UNITS}",
    "below another platform": f"vars:\n  inner: platform\n  text: |\n    platform: text\nplatform: plant-7\n{UNITS}",
    "in a text over lines": f'vars: {{text: "\nplatform: text\n"}}\nplatform: plant-7\n{UNITS}',
    "behind a marker": f"---\nplatform: plant-7\n{UNITS}",
    "after a long head": "# about this file\n" * 1000 + f"platform: plant-7\n{UNITS}",
}


@pytest.mark.parametrize("text", SAVED.values(), ids=SAVED)
def test_the_located_platform_name_matches_the_loaded_name(tmp_path: Path, text: str) -> None:
    (tmp_path / "platform.yaml").write_bytes(text.encode())
    assert load(tmp_path).spec.name == platform_name(tmp_path) == "plant-7"


def test_the_platform_name_may_come_from_an_included_file(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(f"include: common.yaml\n{UNITS}")
    (tmp_path / "common.yaml").write_text("platform: plant-7\n")
    assert load(tmp_path).spec.name == name_of_platform([tmp_path]) == "plant-7"


def test_the_platform_name_of_the_top_layer_wins(tmp_path: Path) -> None:
    texts = {"a.yaml": f"platform: one\n{UNITS}", "b.yaml": "platform: two\n", "c.yaml": "version: 2\n"}
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
    named = [tmp_path / name for name in texts]
    assert load(named).spec.name == name_of_platform(named) == "two"


def test_a_later_error_does_not_hide_the_platform_name(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text('{"platform": "plant-7", "tasks": [')
    assert platform_name(tmp_path) == "plant-7"


@pytest.mark.parametrize(
    ("text", "told"),
    [
        (UNITS, "has no `platform:`"),
        ("", "error"),
        ("- platform\n- x\n", "error"),
        ("platform: null\nversion: 2\n", "has no `platform:`"),
        ("platform: ../other\n", "invalid platform name"),
        ("platform: two\n  words\nversion: 2\n", "invalid platform name"),
        ("tasks: [\nplatform: x\n", "error"),
    ],
)
def test_a_file_without_a_platform_name_is_reported(tmp_path: Path, text: str, told: str) -> None:
    (tmp_path / "platform.yaml").write_text(text)
    with pytest.raises(Refused, match=told) as error:
        name_of_platform([tmp_path])
    assert str(tmp_path / "platform.yaml") in str(error.value)
    assert platform_name(tmp_path) == ""


def test_a_directory_resolves_to_either_platform_file_name(tmp_path: Path) -> None:
    with pytest.raises(NotFound):
        file_of(tmp_path)
    for name in reversed(FILE_NAMES):
        (tmp_path / name).write_text(f"platform: x\n{UNITS}")
        assert file_of(tmp_path) == str(tmp_path / name)
