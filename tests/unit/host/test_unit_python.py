"""Importing `headworks` from a Python of any version in which it is not installed."""

import json
import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path
from typing import Any

import pytest

from headworks.home import Layout
from headworks.host import platform_versions, unit_python
from headworks.host.platform_versions import Version
from headworks.operations.releases.build_account import BuildAccount, build_environment
from support.waiting import TIMEOUT_S

PROGRAM = """
import sys
from headworks import unit
print(unit.__name__, sys.prefix)
from headworks.unit import topics
print(topics.__name__, sys.prefix, sys.argv[1:])
"""


@pytest.mark.parametrize(
    ("place", "prefixes"),
    [
        ({}, ["own", "own"]),
        ({"version": [3, 99]}, ["own", "python", "python"]),  # compiled code is version-specific
        ({"oldest": [3, 99]}, ["own", "python", "python"]),
    ],
    ids=["same version", "another version", "too old"],
)
def test_any_python_can_import_headworks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: dict[str, Any], prefixes: list[str]
) -> None:
    monkeypatch.setattr(unit_python, "is_private", lambda: True)
    own, program = tmp_path / "own", tmp_path / "program.py"
    venv.create(own, with_pip=False)
    program.write_text(PROGRAM)
    folders = unit_python.prepare(tmp_path)
    about = Path(folders.modules, "headworks/place.json")
    about.write_text(json.dumps({**json.loads(about.read_text()), **place}))
    command, env = [f"{own}/bin/python", "-u", program, "two words"], {"PYTHONPATH": folders.modules}
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.stderr.count("restarting the program") == done.stderr.count("\n") == ("python" in prefixes)
    assert ("`python -m venv`" in done.stderr) == ("python" in prefixes)
    output_lines = [line.split(" ", 2) for line in done.stdout.splitlines()]
    assert [Path(prefix).name for _, prefix, *_ in output_lines] == prefixes
    assert output_lines[-1][2] == "['two words']"


def pin(home: Path, python: str, units: str = "") -> None:
    (home / Layout.PLATFORM_VERSIONS).mkdir(parents=True)
    platform_versions.create(home, Version(1, "0.3.0", python, "good"), units)


@pytest.mark.parametrize("units", ["", os.path.dirname(sys.executable)], ids=["private", "shared"])
def test_an_environment_keeps_topics_after_the_platform_changes_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, units: str
) -> None:
    monkeypatch.setattr(unit_python, "is_private", lambda: True)
    pin(tmp_path, sys.executable, units)
    folders = unit_python.prepare(tmp_path)
    about = Path(folders.modules, "headworks/place.json")
    about.write_text(json.dumps({**json.loads(about.read_text()), "version": [3, 99], "packages": []}))
    venv.create(tmp_path / "own")
    command = [f"{tmp_path}/own/bin/python", "-c", PROGRAM]
    output = subprocess.check_output(command, env={"PYTHONPATH": folders.modules}, text=True)
    assert f"headworks.unit.topics {tmp_path}/own" in output


def test_a_python_that_is_now_too_old_imports_its_retained_version(tmp_path: Path) -> None:
    venv.create(tmp_path / "version", symlinks=True)
    (packages,) = (tmp_path / "version/lib").glob("*/site-packages")
    (packages / "headworks").mkdir()
    (packages / "headworks/__init__.py").write_text("__version__ = 'retained'")
    pin(tmp_path, f"{tmp_path}/version/bin/python")
    folders = unit_python.prepare(tmp_path)
    about = Path(folders.modules, "headworks/place.json")
    about.write_text(json.dumps({**json.loads(about.read_text()), "version": [3, 99], "oldest": [3, 99]}))
    venv.create(tmp_path / "own")
    command = [f"{tmp_path}/own/bin/python", "-c", "import headworks; print(headworks.__version__)"]
    assert subprocess.check_output(command, env={"PYTHONPATH": folders.modules}, text=True) == "retained\n"


def test_a_build_falls_back_to_a_python_that_outlives_the_version(tmp_path: Path) -> None:
    venv.create(tmp_path / "version", symlinks=True)
    pin(tmp_path, f"{tmp_path}/version/bin/python")
    path = build_environment(tmp_path, tmp_path, BuildAccount(), {})["PATH"]
    fallback = {"PATH": path.rpartition(":")[2]}
    subprocess.run(["python", "-m", "venv", "--without-pip", "own"], cwd=tmp_path, env=fallback, check=True)
    shutil.rmtree(tmp_path / "version")
    shutil.rmtree(tmp_path / Layout.UNIT_PYTHON)
    subprocess.run([tmp_path / "own/bin/python", "-c", "import json"], check=True)


def test_a_build_keeps_the_python_on_its_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "python").touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    path = build_environment(tmp_path, tmp_path, BuildAccount(), {})["PATH"]
    assert shutil.which("python", path=path) == f"{tmp_path}/python"


def test_a_started_program_is_not_executed_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unit_python, "is_private", lambda: True)
    folders = unit_python.prepare(tmp_path)
    about = Path(folders.modules, "headworks/place.json")
    about.write_text(json.dumps({**json.loads(about.read_text()), "version": [3, 99]}))
    program = tmp_path / "program.py"
    program.write_text("def work():\n    print('work')\n    from headworks.unit import topics\n\nwork()\n")
    venv.create(tmp_path / "own", with_pip=False)
    command, env = [f"{tmp_path}/own/bin/python", program], {"PYTHONPATH": folders.modules}
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.stdout == "work\n"
    assert "start the program with `python`" in done.stderr.splitlines()[-1]


def test_an_unreadable_headworks_package_is_not_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Programs that import it optionally expect this."""
    monkeypatch.setattr(unit_python, "is_private", lambda: True)
    folders = unit_python.prepare(tmp_path)
    about = Path(folders.modules, "headworks/place.json")
    about.write_text(json.dumps({**json.loads(about.read_text()), "source": "/closed"}))
    venv.create(tmp_path / "own", with_pip=False)
    program = "try:\n    import headworks\nexcept ModuleNotFoundError as error:\n    print(error.name)"
    command, env = [f"{tmp_path}/own/bin/python", "-c", program], {"PYTHONPATH": folders.modules}
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.stdout, done.stderr) == ("headworks\n", "")


def test_directories_follow_headworks_and_keep_packages_installed_by_units(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unit_python, "is_private", lambda: True)
    folders = unit_python.prepare(tmp_path)
    assert set(os.listdir(folders.first)) == {"python", "hw", "headworks"}
    assert {"python3", "pip", "uvicorn"} <= set(os.listdir(folders.last))
    Path(folders.first, "python").unlink()
    Path(folders.first, "hw").unlink()
    Path(folders.first, "hw").symlink_to("/an/earlier/place/hw")
    Path(folders.last, "uvicorn").write_text("#!/installed/by/a/unit")
    assert unit_python.prepare(tmp_path) == folders
    assert os.readlink(Path(folders.first, "hw")) == str(Path(sys.executable).with_name("hw"))
    assert Path(folders.first, "python").exists()
    assert Path(folders.last, "uvicorn").read_text() == "#!/installed/by/a/unit"


def test_a_user_environment_is_not_isolated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Users who installed Headworks among their own packages find those, as in their shell."""
    monkeypatch.setattr(unit_python, "MADE_FOR_US", ())
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent))
    folders = unit_python.prepare(tmp_path)
    assert (folders.first, folders.last) == (str(Path(sys.executable).parent), "")
    other_python = [sys.executable, "-S", "-c", "from headworks import unit"]  # as in a unit's own environment
    assert subprocess.run(other_python, env={"PYTHONPATH": folders.modules}, check=False).returncode == 0


@pytest.mark.parametrize(
    ("installed", "activated", "private"),
    [
        ("headworks pip pymodbus confluent_kafka setuptools", False, True),
        ("headworks pip setuptools", True, False),
        ("headworks pip requests", False, False),
        ("pip requests", False, False),  # Headworks is there as a dependency
    ],
    ids=["for Headworks alone", "activated", "with other packages", "as a dependency"],
)
def test_a_dedicated_virtualenv_is_hidden_from_units(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed: str, activated: bool, private: bool
) -> None:
    venv.create(tmp_path, with_pip=False)
    for name in ["headworks", *installed.split()]:
        about = next(tmp_path.glob("lib/python*/site-packages")) / f"{name}-1.0.dist-info"
        about.mkdir(exist_ok=True)
        if name in installed.split():
            (about / "REQUESTED").touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setenv("PATH", f"/usr/bin:{tmp_path}/bin" if not activated else f"{tmp_path}/bin:/usr/bin")
    assert unit_python.is_private() is private
