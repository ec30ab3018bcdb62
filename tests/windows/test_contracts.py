"""The contracts of the operating system interface, run by Windows CPython against the installed wheel."""

from pathlib import Path

import pytest

from support.windows_site import WindowsSite
from support.wine import PYTHON, ROOT

CONTRACTS = sorted(ROOT.glob("tests/contracts/native/test_*.py"))


@pytest.mark.parametrize("contract", CONTRACTS, ids=lambda path: path.stem)
def test_contract(windows: WindowsSite, contract: Path) -> None:
    options = "-q", "--noconftest", "-p", "no:cacheprovider", "--basetemp", windows.project / "temp"
    print(windows.run(PYTHON, "-m", "pytest", *options, contract).stdout)


def test_the_locked_dependencies_satisfy_the_wheel(windows: WindowsSite) -> None:
    windows.run(PYTHON, "-m", "pip", "check")
