"""Files that a configuration names."""

import os
from pathlib import Path

import pytest

from headworks.config import ConfigError, load
from headworks.config.reading.regular_files import read_regular_file


def test_a_fifo_is_refused_without_blocking(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    names = [str(tmp_path / "pipe"), "pipe"]
    (tmp_path / "platform.yaml").write_text(
        "version: 2\nplatform: p\ninclude: [pipe]\ncalendars: {c: {file: pipe}}\nservices: {a: {command: [a]}}\n"
    )
    with pytest.raises(ConfigError) as raised:
        load(tmp_path)
    messages = [mistake.message for mistake in raised.value.errors]
    assert messages == [f"cannot read `{name}`: it is a pipe or device, not a regular file" for name in names]


def test_the_first_bytes_of_a_file_can_be_read(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"12345")
    assert read_regular_file(str(tmp_path / "file"), 3) == b"123"
    with pytest.raises(OSError, match="directory"):
        read_regular_file(str(tmp_path), 3)
