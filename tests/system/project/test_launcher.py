"""./hw creates its environment once, on first use, and repairs an incomplete one.

The launcher is real; the project that it installs is a small one that needs nothing from a package index.
"""

import os
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from support.wheels import tiny_wheel

ROOT = Path(__file__).resolve().parents[3]
TIMEOUT_S = 240
DEBIAN_PYTHON = "/usr/bin/python3"  # older than Headworks requires

PROJECT = """
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
[project]
name = "small"
version = "1"
[project.optional-dependencies]
kafka = []
modbus = []
[project.scripts]
hw = "small:run"
"""

# A build backend of the smallest kind (PEP 517 and 660): the wheel holds one module and one command.
BACKEND = """
import zipfile

def build_editable(folder, settings=None, metadata=None):
    name, info = "small-1-py3-none-any.whl", "small-1.dist-info/"
    with zipfile.ZipFile(folder + "/" + name, "w") as wheel:
        wheel.writestr("small.py", "import sys\\ndef run(): print('small', *sys.argv[1:])\\n")
        about = ["Metadata-Version: 2.1", "Name: small", "Version: 1", "Requires-Dist: library"]
        about += ["Provides-Extra: modbus", "Provides-Extra: kafka", ""]
        wheel.writestr(info + "METADATA", "\\n".join(about))
        wheel.writestr(info + "WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        wheel.writestr(info + "entry_points.txt", "[console_scripts]\\nhw = small:run\\n")
        wheel.writestr(info + "RECORD", "")
    return name
"""


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    root = tmp_path / "a clone"
    (root / "scripts").mkdir(parents=True)
    shutil.copy(ROOT / "hw", root)
    shutil.copy(ROOT / "scripts" / "environment", root / "scripts")
    shutil.copy(ROOT / ".python-version", root)
    (root / "pyproject.toml").write_text(PROJECT)
    (root / "constraints.txt").write_text("library==1\n")
    for version in ("1", "2", "3"):
        tiny_wheel(tmp_path, "library", version, {})
    (root / "backend.py").write_text(textwrap.dedent(BACKEND))
    return root


def start(clone: Path, *arguments: str, path: str | None = None) -> subprocess.Popen[str]:
    env = {
        "PATH": path or f"{Path(sys.executable).resolve().parent}:{os.defpath}",
        "HOME": str(clone),
        "PIP_NO_INDEX": "1",
    }
    env["PIP_FIND_LINKS"] = str(clone.parent)
    return subprocess.Popen(
        [clone / "hw", *arguments], env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )


def run(clone: Path, *arguments: str, path: str | None = None) -> tuple[int, str, str]:
    process = start(clone, *arguments, path=path)
    out, err = process.communicate(timeout=TIMEOUT_S)
    return process.returncode, out, err


@pytest.mark.slow
def test_the_environment_is_built_once_and_rebuilt_when_broken(clone: Path) -> None:
    """All cases share one clone, because building an environment is slow."""
    both = [start(clone, "one"), start(clone, "two words")]
    ends = [process.communicate(timeout=TIMEOUT_S) for process in both]
    assert [out for out, _ in ends] == ["small one\n", "small two words\n"], ends
    assert "".join(err for _, err in ends).count("creating .venv") == 1
    assert run(clone, "ps") == (0, "small ps\n", "")

    assert list(clone.glob(".venv/lib/*/site-packages/library-1.dist-info"))
    (clone / "constraints.txt").write_text("library==2\n")
    (clone / ".venv/installed-mqtt").touch()
    assert "installing into .venv (modbus,kafka,mqtt)" in run(clone)[2]
    assert list(clone.glob(".venv/lib/*/site-packages/library-2.dist-info"))
    assert run(clone)[2] == ""

    backend = (clone / "backend.py").read_text()  # now the client for clusters cannot be installed, as on Alpine
    needs = "Requires-Dist: no-such-client; extra == 'kafka'"
    (clone / "backend.py").write_text(
        backend.replace('"Provides-Extra: kafka", ""', f'"Provides-Extra: kafka", "{needs}", ""')
    )
    with (clone / "pyproject.toml").open("a") as file:
        file.write("# changed\n")
    assert "retrying without the client library for external Kafka" in run(clone)[2]
    assert run(clone, "ps") == (0, "small ps\n", "")

    moved = clone.rename(clone.parent / "moved")
    assert run(moved, "ps")[:2] == (0, "small ps\n")

    (library,) = moved.glob(".venv/lib/python3.*")  # as after a distribution upgrade
    library.rename(library.with_name("python3.1"))
    _, out, err = run(moved, "ps")
    assert out == "small ps\n" and "its Python has changed" in err and "(modbus,kafka,mqtt)" in err

    python = moved / ".venv" / "bin" / "python"  # half made, or its Python has gone
    python.unlink()
    python.symlink_to("/nowhere/python3")
    assert run(moved, "ps")[:2] == (0, "small ps\n")
    assert run(moved, "ps")[2] == ""


@pytest.mark.slow
def test_an_environment_of_an_older_python_is_replaced_but_keeps_its_packages(clone: Path, tmp_path: Path) -> None:
    subprocess.run([DEBIAN_PYTHON, "-m", "venv", clone / ".venv"], check=True)
    (package,) = clone.glob(".venv/lib/*/site-packages/pip")
    (clone / ".venv/bin/hw").touch()
    code, _, err = run(clone, "ps", path=str(only_tools(tmp_path)))
    assert code == 1 and "cannot find Python 3.15" in err
    assert (clone / ".venv/bin/python").resolve() == Path(DEBIAN_PYTHON).resolve()

    _, out, err = run(clone, "ps")
    assert out == "small ps\n" and "its Python has changed" in err
    assert (clone / ".venv/bin/python").resolve() == Path(sys.executable).resolve()
    assert package.exists()
    assert run(clone, "ps") == (0, "small ps\n", "")


@pytest.mark.parametrize("chosen", ["", "python3", DEBIAN_PYTHON])
def test_the_python_of_the_version_file_is_preferred_unless_a_supported_one_is_chosen(clone: Path, chosen: str) -> None:
    (clone / ".python-version").write_text("3.99\n")
    for name in ("python3", "python3.99"):
        (clone / name).symlink_to(sys.executable)
    (clone / ".venv").touch()  # so that no time goes into making it
    env = {"PATH": f"{clone}:/usr/bin:/bin", "PYTHON": chosen}
    done = subprocess.run([clone / "hw"], env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    expected = chosen if chosen == "python3" else Path(sys.executable).resolve()
    assert f"creating .venv with {expected} " in done.stderr


def only_tools(directory: Path) -> Path:
    """A directory for PATH with the programs that the launcher needs, and Debian's Python."""
    tools = directory / "bin"
    tools.mkdir()
    for name in ("sh", "dirname", "readlink", "cksum", "flock", "cat"):
        (tools / name).symlink_to(str(shutil.which(name)))
    (tools / "python3").symlink_to(DEBIAN_PYTHON)
    return tools


def test_a_missing_python_is_reported_in_one_message(clone: Path, tmp_path: Path) -> None:
    code, out, err = run(clone, "ps", path=str(only_tools(tmp_path)))
    assert (code, out) == (1, "")
    assert err.startswith("cannot find Python 3.15 or newer") and err.count("cannot") == 1
    assert all(remedy in err for remedy in ("uv python install 3.15", "apt install python3.15-venv", "the bundle"))
    assert not (clone / ".venv").exists()


def test_missing_venv_support_is_reported_with_the_install_command(clone: Path, tmp_path: Path) -> None:
    tools = only_tools(tmp_path)
    (tools / "python").write_text('#!/bin/sh\ncase "$2" in *ensurepip*) exit 1;; *print*) echo 3.15;; esac\n')
    (tools / "python").chmod(0o755)
    code, out, err = run(clone, "ps", path=str(tools))
    assert (code, out) == (1, "")
    assert "has no venv support" in err and "sudo apt install python3.15-venv" in err


@pytest.mark.parametrize(
    ("extra", "settings", "uv_code", "installers"),
    [
        ("test", "", 0, ["uv"]),
        ("test", "global.cert='/a.pem'", 0, ["uv"]),
        ("test", "", 1, ["uv", "pip"]),
        ("test", "global.cert='/a.pem'\nglobal.index-url='file:///own'", 0, ["pip"]),
        ("test", ":env:.no-index='1'", 0, ["pip"]),
        ("kafka", "", 0, ["pip"]),
    ],
)
def test_uv_installs_for_the_tests_unless_pip_has_settings_that_it_would_ignore(
    clone: Path, extra: str, settings: str, uv_code: int, installers: list[str]
) -> None:
    """Both installers are stubs, because the real ones need a package index."""
    python = f'case $3 in config) echo "{settings}" ;; install) echo pip >> called ;; esac'
    for name, script in (("bin/python", python), ("uv/bin/uv", f"echo uv >> called; exit {uv_code}")):
        program = clone / ".venv" / name
        program.parent.mkdir(parents=True)
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)
    subprocess.run(["scripts/environment", "modbus", extra], cwd=clone, check=True, timeout=TIMEOUT_S)
    assert (clone / "called").read_text().split() == installers
