"""Collects the locked wheels, and installs the core into the bundle's environment.

pip runs on the bundle's Python version, because it evaluates environment markers for its own interpreter.
"""

import email
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

from artifacts.interpreter import STDLIB
from headworks.operations.self_update.packages import DEVELOPMENT_EXTRAS, installed, relocate_scripts, wheel_identity
from headworks.operations.services.conda import PackageRecord

GLIBC_MINOR = 28  # Debian 10 and RHEL 8
SOURCE_ONLY = ("pure-sasl", "python-etcd", "ydiff")  # pure Python, but published without wheels
_LICENSE_FILE = re.compile(r"licen[cs]e|copying|notice", re.IGNORECASE)


def build(source: Path, architecture: str, tree: Path, python: Path) -> list[PackageRecord]:
    """Create `environment` and its `licenses` in `tree`, and describe each wheel. `python` runs on this machine."""
    environment = tree / "environment"
    wheels = environment / "wheels"
    packages = environment / STDLIB / "site-packages"
    (pip_wheel,) = (python.parents[1] / STDLIB).glob("ensurepip/_bundled/pip-*.whl")

    def pip(*arguments: str | Path) -> None:
        command = [python, "-I", pip_wheel / "pip", "--quiet", "--disable-pip-version-check", *arguments]
        env = {**os.environ, "PIP_CONSTRAINT": (source / "constraints.txt").as_uri(), "PIP_ROOT_USER_ACTION": "ignore"}
        subprocess.run([str(word) for word in command], env=env, check=True)

    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", wheels], cwd=source, check=True)
    (headworks,) = wheels.glob("*.whl")
    pip("wheel", "--no-deps", "--wheel-dir", wheels, *SOURCE_ONLY)
    shutil.copy(pip_wheel, wheels)
    policies = [*(f"manylinux_2_{minor}" for minor in range(GLIBC_MINOR, 4, -1)), "manylinux2014"]
    options = [f"--platform={policy}_{architecture}" for policy in policies]
    options += ["--only-binary=:all:", f"--find-links={wheels}"]
    project = tomllib.loads((source / "pyproject.toml").read_text())["project"]
    extras = ",".join(sorted(project["optional-dependencies"].keys() - DEVELOPMENT_EXTRAS))
    pip("download", *options, "--dest", wheels, f"{headworks}[{extras}]")
    pip("install", *options, "--no-index", "--no-compile", "--target", packages, "headworks", "pip")
    (packages / "bin").rename(environment / "bin")
    relocate_scripts(environment)
    (environment / "examples").symlink_to(f"{STDLIB}/site-packages/headworks/examples")
    core = installed([str(packages)])
    records = []
    for wheel in sorted(wheels.iterdir()):
        records.append(_describe(wheel))
        _copy_licenses(wheel, tree / "licenses" / wheel_identity(wheel)[0])
        if wheel_identity(wheel)[0] in core:
            wheel.unlink()
    return records


def _describe(wheel: Path) -> PackageRecord:
    with zipfile.ZipFile(wheel) as archive:
        path = next(name for name in archive.namelist() if re.fullmatch(r"[^/]+\.dist-info/METADATA", name))
        metadata = email.message_from_string(archive.read(path).decode())
    classifiers = [text.rpartition(" :: ")[2] for text in metadata.get_all("Classifier", []) if "License ::" in text]
    license = metadata["License-Expression"] or ", ".join(classifiers) or metadata["License"] or "see its licence files"
    name, version = wheel_identity(wheel)
    digest = hashlib.sha256(wheel.read_bytes()).hexdigest()
    return {"name": name, "version": version, "license": license.splitlines()[0], "sha256": digest}


def _copy_licenses(wheel: Path, directory: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = [name for name in archive.namelist() if _LICENSE_FILE.search(name) and not name.endswith(".py")]
        archive.extractall(directory, names)
