"""A clone made with `core.autocrlf=true`, as on Windows, works on Linux."""

import shutil
import subprocess
from pathlib import Path

from support.tidy import ROOT

FILES = {
    "hw": b"#!/bin/sh\n",
    "src/headworks/recipes/redis/server.sh": b"#!/bin/sh\n",
    "tests/stories/config/unix.txt": b"line\n",
    "tests/stories/config/windows.txt": b"line\r\n",
}


def test_autocrlf_changes_neither_scripts_nor_test_data(tmp_path: Path) -> None:
    shutil.copy(ROOT / ".gitattributes", tmp_path)
    for name, content in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    for arguments in (["init"], ["add", "."], ["checkout-index", "--all", "--prefix=clone/"]):
        subprocess.run(["git", "-c", "core.autocrlf=true", *arguments], cwd=tmp_path, capture_output=True, check=True)
    assert {name: (tmp_path / "clone" / name).read_bytes() for name in FILES} == FILES
