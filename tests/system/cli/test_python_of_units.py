"""The Python of units: `python` has the packages of Headworks, `python3` and `pip` are those of the user."""

import os
import sys
import textwrap
import venv
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.cli import Site, site

UNITS = """
tasks:
  program: {command: [sh, ./program.sh]}
"""
MINE = "name = 'a package of mine'"


def wheel(folder: Path, name: str, version: str, text: str) -> Path:
    """A package of one module, ready to be installed."""
    path, about = folder / f"{name}-{version}-py3-none-any.whl", f"{name}-{version}.dist-info"
    with zipfile.ZipFile(path, "w") as file:
        file.writestr(f"{name}.py", text)
        file.writestr(f"{about}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
        file.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        file.writestr(f"{about}/RECORD", f"{name}.py,,\n{about}/METADATA,,\n{about}/WHEEL,,\n{about}/RECORD,,\n")
    return path


@pytest.fixture(scope="module")
def here(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A platform that was started from a shell whose `python3` and `pip` are those of an environment of the user."""
    own = tmp_path_factory.mktemp("own")
    venv.create(own, with_pip=False)
    (next(own.glob("lib/python*/site-packages")) / "mine.py").write_text(MINE)
    (own / "bin/pip").write_text("#!/bin/sh\necho the pip of mine\n")
    (own / "bin/pip").chmod(0o755)
    (own / "bin/python").unlink()
    path = os.pathsep.join([str(Path(sys.executable).parent), f"{own}/bin", "relative", os.environ["PATH"]])
    with site() as test_site:
        test_site.write(UNITS)
        (test_site.folder / "program.sh").write_text("true")
        test_site.hw("up", str(test_site.folder), "-d", env={"PATH": path}).good()
        yield test_site


def said(here: Site, script: str) -> list[str]:
    """Run a script as a task and return its output."""
    (here.folder / "program.sh").write_text("exec > said 2>&1\nset -e\n" + textwrap.dedent(script))
    done = here.hw("run", "program")
    text = (here.folder / "said").read_text()
    assert done.code == 0, f"{done.err}\n{text}"
    return text.splitlines()


def test_python3_and_pip_are_those_of_the_user(here: Site) -> None:
    script = """
        python3 -c 'import mine; print(mine.name)'
        pip install anything
        printf '#!/usr/bin/env python3\\nimport mine; print(mine.name)' > own.py; chmod +x own.py; ./own.py
        python3 -c 'from headworks import unit; from headworks.unit import topics; import mine; print(mine.name)'
    """
    package_text = "a package of mine"
    assert said(here, script) == [package_text, "the pip of mine", package_text, package_text]


def test_a_missing_package_is_explained(here: Site) -> None:
    (here.folder / "program.sh").write_text("exec python3 -c 'import pydantic'")
    assert here.hw("run", "program").code != 0
    output = here.hw("why", "program").out
    assert "the Python package `pydantic` was not found; `python3` and `pip` come from your shell" in output


def test_packages_installed_by_a_unit_cannot_break_headworks(here: Site) -> None:
    """The package persists for the next run, and the packages of `hw` are unchanged."""
    package = wheel(here.folder, "click", "0.1", "name = 'too old for hw'")
    install = f"python -m pip install --quiet --no-index --no-deps --disable-pip-version-check {package}"
    assert said(here, f"{install}\nhw version >/dev/null") == []
    look = "python -c 'from headworks import unit; import click; print(click.name)'"
    assert said(here, look) == ["too old for hw"]
    assert here.hw("ps").good()


def test_units_keep_the_path_of_the_shell_that_started_the_platform(here: Site) -> None:
    """Also after `hw up` in another shell, and then an update, a crash or a restart of the machine."""
    here.hw("up", str(here.folder), "-d", env={"PATH": os.defpath}).good()
    here.hw("debug", "system", "restart").good()
    assert said(here, "python3 -c 'import mine; print(mine.name)'") == ["a package of mine"]
