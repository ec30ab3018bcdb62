"""Files of dates that a calendar names."""

from pathlib import Path

import pytest

from headworks.config import ConfigError, load
from headworks.config.reading.platform_name import name_of_platform
from headworks.model.scheduling.triggers import Cron

PLATFORM = """
version: 2
platform: p
calendars: {closed: {file: closed.txt}}
tasks: {t: {command: [echo], trigger: {cron: 0 9 * * *, except: closed}}}
"""


@pytest.mark.parametrize(
    ("text", "warnings"),
    [
        ("", ["`closed.txt` contains no dates"]),
        ("# none yet\n", ["`closed.txt` contains no dates"]),
        ("2099-12-25\n", []),
    ],
)
def test_a_calendar_file_without_dates_is_reported(tmp_path: Path, text: str, warnings: list[str]) -> None:
    """A failed export leaves such a file, and the task would run on all holidays."""
    (tmp_path / "closed.txt").write_text(text)
    (tmp_path / "platform.yaml").write_text(PLATFORM)
    assert [warning.message for warning in load([tmp_path / "platform.yaml"]).warnings] == warnings


@pytest.mark.parametrize(("encoding", "line"), [("windows-1252", 2), ("utf-16", 1)])
def test_a_calendar_file_must_be_utf8(tmp_path: Path, encoding: str, line: int) -> None:
    (tmp_path / "closed.txt").write_text("2099-12-24\n2099-12-25 Zoë's day\n", encoding)
    (tmp_path / "platform.yaml").write_text(PLATFORM)
    with pytest.raises(ConfigError) as error:
        load(tmp_path)
    assert error.value.errors[0].message == f"cannot read `closed.txt`: line {line} is not valid UTF-8"
    assert error.value.errors[0].hint == "save the file as UTF-8"


SAVED = "2099-12-25 Zoë's day\n2099-12-26\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_calendar_files_tolerate_editor_formatting(tmp_path: Path, encoding: str, line_end: str) -> None:
    """All files of a platform, as Notepad writes them."""
    (tmp_path / "closed.txt").write_bytes(SAVED.replace("\n", line_end).encode(encoding))
    (tmp_path / "platform.yml").write_bytes(PLATFORM.replace("\n", line_end).encode(encoding))
    loaded = load(tmp_path)
    (trigger,) = loaded.spec.units["main/t"].triggers
    assert isinstance(trigger, Cron) and trigger.days is not None
    assert sorted(map(str, trigger.days.exclude.added)) == ["2099-12-25", "2099-12-26"]
    assert (loaded.warnings, name_of_platform([tmp_path])) == ((), "p")
