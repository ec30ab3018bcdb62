"""Wheels for testing upgrades of Headworks itself: an earlier commit, the current code, and broken code.

Dependencies come from the test environment, so nothing is downloaded. The earlier commit declares the current
dependencies, because an upgrade reuses the installed packages and would have to download any others.
"""

import re
import shutil
import site
import subprocess
import sys
import zipfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
EARLIER = "9fc39e59"  # 0.6.0, the release from which a running platform updates
SOURCES = ("src", "examples", "schemas", "pyproject.toml", "constraints.txt", "README.md", "LICENSE")
MAIN = "headworks/system/__main__.py"
_DEPENDENCIES = [
    re.compile(pattern, re.DOTALL | re.MULTILINE)
    for pattern in (r"^dependencies = \[\n.*?^\]\n", r"^\[project.optional-dependencies\]\n.*?^(?=\[)")
]
NOT_IN_REHEARSAL = 'import os\nif "HEADWORKS_REHEARSAL" not in os.environ:\n    '


def earlier(folder: Path, commit: str = EARLIER) -> bool:
    """Write the sources of the earlier commit to a new directory, and return whether that commit was available. A
    shallow clone gets the current code instead (`git fetch --unshallow` fetches the history).
    """
    folder.mkdir(parents=True)
    result = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    if result.returncode:
        present(folder)
        return False
    subprocess.run(["tar", "x", "-C", str(folder)], input=result.stdout, check=True)
    old = folder / "pyproject.toml"
    for section in _DEPENDENCIES:
        needed = section.search((ROOT / "pyproject.toml").read_text())
        assert needed is not None
        old.write_text(section.sub(needed[0].replace("\\", "\\\\"), old.read_text(), count=1))
    _pass_timeout_by_keyword(folder)
    return True


def _pass_timeout_by_keyword(folder: Path) -> None:
    """Releases up to 0.5.0 pass SQLite's timeout by position, which Python 3.15 refuses."""
    for path in folder.glob("src/**/*.py"):
        if "sqlite" in str(path.relative_to(folder)):
            path.write_text(path.read_text().replace("connect(uri, BUSY_S,", "connect(uri, timeout=BUSY_S,"))


def present(folder: Path) -> None:
    """Write the current sources to a directory."""
    folder.mkdir(parents=True, exist_ok=True)
    for name in SOURCES:
        source = ROOT / name
        if source.is_dir():
            shutil.copytree(source, folder / name, ignore=shutil.ignore_patterns("__pycache__"), dirs_exist_ok=True)
        else:
            shutil.copy(source, folder)


def build(source: Path, version: str, target: Path) -> Path:
    """The wheel of these sources, with this version."""
    for name, pattern in (("pyproject.toml", 'version = "'), ("src/headworks/__init__.py", '__version__ = "')):
        path = source / name
        path.write_text(re.sub(rf'(?m)^{pattern}[^"]*"', f'{pattern}{version}"', path.read_text(), count=1))
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(target)]
    subprocess.run(build, cwd=source, check=True, capture_output=True)
    return target / f"headworks-{version}-py3-none-any.whl"


def broken(wheel: Path, version: str, code: str) -> Path:
    """The same wheel with another version, whose system process begins with this code."""
    old, target = wheel.name.split("-")[1], wheel.with_name(f"headworks-{version}-py3-none-any.whl")
    with zipfile.ZipFile(wheel) as source, zipfile.ZipFile(target, "w") as new:
        for name in source.namelist():
            text = source.read(name)
            if name == MAIN:
                text = f"{code}\n".encode() + text
            elif name.endswith(("/METADATA", "/RECORD")):
                text = text.replace(f"Version: {old}\n".encode(), f"Version: {version}\n".encode())
                text = text.replace(f"headworks-{old}.dist".encode(), f"headworks-{version}.dist".encode())
            new.writestr(name.replace(f"headworks-{old}.dist", f"headworks-{version}.dist"), text)
    return target


def install(wheel: Path, environment: Path) -> Path:
    """Install as a user would, and return the installation's Python."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(environment)], check=True)
    packages = next(environment.glob("lib/python*/site-packages"))
    with zipfile.ZipFile(wheel) as file:
        file.extractall(packages)
    (packages / "dependencies.pth").write_text("\n".join(site.getsitepackages()))
    return environment / "bin/python"
