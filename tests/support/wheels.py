"""Wheelhouses with Headworks and its dependencies, as used for offline installation, and tiny packages."""

import subprocess
import sys
import tomllib
import zipfile
from collections.abc import Iterable
from importlib.metadata import Distribution, distribution
from pathlib import Path
from tempfile import TemporaryDirectory

from packaging.requirements import Requirement

from support.tidy import ROOT

PURE_WHEEL = "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


def wheels(folder: Path, packages: Iterable[str]) -> None:
    """Repack Headworks, its dependencies and these requirements from the test environment, without downloads."""
    folder.mkdir()
    build = ["wheel", "--quiet", "--no-deps", "--no-build-isolation", "--wheel-dir", str(folder), str(ROOT)]
    subprocess.run([sys.executable, "-m", "pip", *build], check=True)
    distributions: dict[str, Distribution] = {}
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    _add([*project["dependencies"], *packages], distributions)
    for package in distributions.values():
        _pack(package, folder)


def locked_wheels(folder: Path, requirements: Iterable[str], python: str = sys.executable, clone: Path = ROOT) -> None:
    """Download or build the wheels for this Python, with the versions that the clone has locked."""
    with TemporaryDirectory() as environment:
        subprocess.run([python, "-m", "venv", environment], check=True)
        command = [f"{environment}/bin/pip", "wheel", "--quiet", "--use-pep517", "-c", "constraints.txt"]
        subprocess.run([*command, "--wheel-dir", folder, *requirements], cwd=clone, check=True)


def package_index(folder: Path, extras: Iterable[str]) -> None:
    """Create a directory with the packages needed to install a clone: dependencies and the build backend."""
    backend = tomllib.loads((ROOT / "pyproject.toml").read_text())["build-system"]["requires"]
    locked_wheels(folder, [f".[{','.join(extras)}]", *backend])
    next(folder.glob("headworks-*")).unlink()


def _add(requirements: Iterable[str], found: dict[str, Distribution], extras: Iterable[str] = ()) -> None:
    """Add the transitive dependencies."""
    for required in map(Requirement, requirements):
        name = required.name.lower()
        places = [{"extra": extra} for extra in ("", *extras)]
        applies = required.marker is None or any(required.marker.evaluate(location) for location in places)
        if name not in found and applies:
            found[name] = distribution(name)
            _add(found[name].requires or (), found, required.extras)


def _pack(package: Distribution, folder: Path) -> None:
    """pip accepts any file name that is compatible with this Python, and relies on the wheel's metadata."""
    described = package.read_text("WHEEL")
    lines = (described or PURE_WHEEL).splitlines()
    tag = next(tag for line in lines if line.startswith("Tag:") and (tag := line.split()[1]).startswith(("py3", "cp")))
    name = f"{package.metadata['Name'].replace('-', '_')}-{package.version}"
    with zipfile.ZipFile(folder / f"{name}-{tag}.whl", "w") as wheel:
        if described is None:  # the pip of Debian 12 installs a package that has no wheel with its setup.py
            fields = [f"Name: {package.metadata['Name']}", f"Version: {package.version}"]
            fields += [f"Requires-Dist: {required}" for required in package.requires or ()]
            wheel.writestr(f"{name}.dist-info/METADATA", "\n".join(["Metadata-Version: 2.1", *fields, ""]))
            wheel.writestr(f"{name}.dist-info/WHEEL", PURE_WHEEL)
            wheel.writestr(f"{name}.dist-info/RECORD", "")
        for file in package.files or ():
            if (
                ".." not in file.parts
                and "__pycache__" not in file.parts
                and not file.parts[0].endswith(".egg-info")
                and Path(str(file.locate())).exists()  # such a package lists the files of its sources
                and file.name not in ("INSTALLER", "REQUESTED")
            ):
                wheel.write(str(file.locate()), str(file))


def plugin_wheel(folder: Path, package: str, version: str, code: str, plugin: str = "level") -> Path:
    """A package with one module."""
    entry_points = f"[headworks.transforms]\n{plugin} = {package}:level\n" if plugin else ""
    files = {
        f"{package}.py": code.replace("VERSION", version),
        f"{package}-{version}.dist-info/entry_points.txt": entry_points,
    }
    return tiny_wheel(folder, package, version, files, ["headworks"])


def tiny_wheel(
    directory: Path, package: str, version: str, files: dict[str, str], requires: Iterable[str] = ()
) -> Path:
    """Write a wheel with these files and dependencies."""
    dist_info = f"{package}-{version}.dist-info"
    metadata = f"Metadata-Version: 2.1\nName: {package}\nVersion: {version}\n"
    metadata += "".join(f"Requires-Dist: {requirement}\n" for requirement in requires)
    files = {**files, f"{dist_info}/METADATA": metadata, f"{dist_info}/WHEEL": PURE_WHEEL, f"{dist_info}/RECORD": ""}
    files[f"{dist_info}/RECORD"] = "".join(f"{name},,\n" for name in files)
    path = directory / f"{package}-{version}-py3-none-any.whl"
    with zipfile.ZipFile(path, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return path
