"""micromamba installs the tested version of a server, from a package directory with empty packages."""

import hashlib
import io
import json
import tarfile
from pathlib import Path

import pytest

from headworks.config.recipes.pins import PinnedPrograms
from headworks.operations.services.conda import MICROMAMBA_FILE, SOURCE_VARIABLE, native_subdir
from headworks.operations.services.packages import install_pinned
from headworks.operations.services.tested_versions import read_versions
from support import conda

SERVER = "redis-server"
TESTED = read_versions()[SERVER]
NEWER = "999.0"


def write_channel(directory: Path, versions: list[str]) -> None:
    subdir = directory / native_subdir()
    subdir.mkdir(parents=True)
    (subdir / MICROMAMBA_FILE).symlink_to(conda.channel("lz4-c=1") / subdir.name / MICROMAMBA_FILE)
    records = {}
    for version in versions:
        record = {"name": SERVER, "version": version, "build": "0", "build_number": 0, "subdir": subdir.name}
        file = subdir / f"{SERVER}-{version}-0.tar.bz2"
        with tarfile.open(file, "w:bz2") as archive:
            for name, value in {"index": record, "paths": {"paths": [], "paths_version": 1}}.items():
                content = json.dumps(value).encode()
                member = tarfile.TarInfo(f"info/{name}.json")
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
        checksum = hashlib.sha256(file.read_bytes()).hexdigest()
        records[file.name] = {**record, "size": file.stat().st_size, "sha256": checksum}
    (subdir / "repodata.json").write_text(json.dumps({"packages": records}))
    (directory / "noarch").mkdir()
    (directory / "noarch/repodata.json").write_text('{"packages": {}}')


@pytest.mark.parametrize(
    ("available", "is_new", "expected"),
    [
        pytest.param([TESTED, NEWER], True, TESTED, id="new service"),
        pytest.param([TESTED, NEWER], False, NEWER, id="restored data"),
        pytest.param(["1.0"], True, "1.0", id="older offline directory"),
    ],
)
def test_the_tested_version_is_preferred(
    available: list[str], is_new: bool, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_channel(tmp_path / "channel", available)
    monkeypatch.setenv(SOURCE_VARIABLE, str(tmp_path / "channel"))
    messages: list[str] = []
    install_pinned(tmp_path, PinnedPrograms.from_packages([SERVER]), messages.append, is_new=is_new)
    assert (tmp_path / f"runtime/packages/{SERVER}/conda-meta/{SERVER}-{expected}-0.json").exists()
    assert any(message.startswith("warning:") for message in messages) == (TESTED not in available)
