"""The packages that a new version of Headworks reuses, and relocatable commands that find their Python."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from headworks.errors import Error
from headworks.operations.self_update.environment import VersionSource
from headworks.operations.self_update.packages import extras_of, installed, link_packages, relocate_scripts


def package(folder: Path, name: str, *requires: str) -> None:
    """An installed package with one module and one command."""
    about = folder / f"lib/{name}-1.0.dist-info"
    about.mkdir(parents=True)
    (folder / "bin").mkdir(exist_ok=True)
    lines = [
        "Metadata-Version: 2.1",
        f"Name: {name}",
        "Version: 1.0",
        *(f"Requires-Dist: {requirement}" for requirement in requires),
    ]
    (about / "METADATA").write_text("\n".join(lines))
    (folder / f"lib/{name}.py").write_text(f"print('{name}')")
    (folder / "bin" / name).write_text(f"#!{folder}/bin/python3\nimport sys; print(sys.executable)\n")
    (about / "RECORD").write_text(f"{name}.py,,\n{about.name}/METADATA,,\n{about.name}/RECORD,,\n../bin/{name},,\n")


def test_only_dependencies_of_headworks_are_reused(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    package(
        old,
        "headworks",
        "web>=1",
        "kafka[quick]>=2; extra == 'kafka'",
        "modbus; extra == 'modbus'",
        "web; extra == 'test'",
    )
    package(old, "web", "lines")
    package(old, "lines", "headworks")
    package(old, "kafka", "fast; python_version > '3' and extra == 'quick'", "slow; extra == 'other'")
    package(old, "fast")
    package(old, "slow")
    package(old, "tensors")
    known = installed([str(old / "lib")])
    assert extras_of(known) == ["kafka"]
    link_packages(known, new, new / "lib")
    assert sorted(path.stem for path in (new / "lib").glob("*.py")) == ["fast", "kafka", "lines", "web"]
    (new / "bin/python").symlink_to(sys.executable)
    relocate_scripts(new)
    os.rename(new, tmp_path / "moved")
    output = subprocess.run([tmp_path / "moved/bin/web"], capture_output=True, text=True, check=True).stdout
    assert output == f"{tmp_path}/moved/bin/python\n"
    assert (old / "bin/web").read_text().startswith(f"#!{old}"), "the old one was not changed"


def test_a_package_with_an_emptied_file_is_left_to_pip(tmp_path: Path) -> None:
    package(tmp_path, "headworks", "emptied", "blank")
    for name, size in (("emptied", 16), ("blank", 0)):
        package(tmp_path, name)
        (tmp_path / f"lib/{name}-1.0.dist-info/RECORD").write_text(f"{name}.py,,{size}\n")
        (tmp_path / f"lib/{name}.py").write_text("")
    link_packages(installed([str(tmp_path / "lib")]), tmp_path / "new", tmp_path / "new/lib")
    assert os.listdir(tmp_path / "new/lib") == ["blank.py"]


def test_an_extra_is_installed_only_with_its_dependencies(tmp_path: Path) -> None:
    package(tmp_path, "headworks", "kafka[quick]; extra == 'kafka'")
    package(tmp_path, "kafka", "fast; extra == 'quick'")
    assert extras_of(installed([str(tmp_path / "lib")])) == []


def test_a_package_with_missing_files_is_left_to_pip(tmp_path: Path) -> None:
    package(tmp_path / "old", "headworks", "web")
    package(tmp_path / "old", "web")
    (tmp_path / "old/lib/web.py").unlink()
    link_packages(installed([str(tmp_path / "old/lib")]), tmp_path / "new", tmp_path / "new/lib")
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize(
    ("text", "requirement"),
    [
        ("", "headworks[kafka]"),
        ("0.2.0", "headworks[kafka]==0.2.0"),
        ("0.2.0[modbus]", "headworks[kafka,modbus]==0.2.0"),
        ("./some.whl[modbus]", "{here}/some.whl[kafka,modbus]"),
    ],
)
def test_pip_receives_the_expected_requirements(
    text: str, requirement: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "some.whl").touch()
    assert VersionSource.read(text).requirement(["kafka"]) == requirement.format(here=tmp_path)


@pytest.mark.parametrize("text", ["missing.whl", "./missing", "--user", "1.0;rm"])
def test_uninstallable_requirements_are_refused_immediately(text: str) -> None:
    with pytest.raises(Error):
        VersionSource.read(text)
