"""The warning that the system process runs older code needs evidence."""

import os
from pathlib import Path

import headworks
from headworks.home import Layout
from headworks.host import installed_code
from headworks.operations.drift import older_system


def test_a_process_that_is_slow_to_record_its_code_is_not_outdated(tmp_path: Path) -> None:
    directory, installed_at = tmp_path / Layout.SYSTEM_FOLDER, Path(headworks.__file__).stat().st_mtime
    directory.mkdir(parents=True)
    (directory / "pid").touch()
    os.utime(directory / "pid", (installed_at + 1, installed_at + 1))
    assert not older_system(tmp_path, 7)
    (directory / installed_code.FILE).write_text("0000 6")  # of its predecessor
    assert not older_system(tmp_path, 7)
    assert older_system(tmp_path, 6)
    os.utime(directory / "pid", (installed_at - 1, installed_at - 1))
    assert older_system(tmp_path, 7), "it started before the installation, and records nothing"
    installed_code.record(directory, installed_code.EVERYTHING, "7")
    assert not older_system(tmp_path, 7)
