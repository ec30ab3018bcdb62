"""The choice between programs on the machine and conda packages."""

import shutil
from pathlib import Path

import pytest

from headworks.config import Checks
from headworks.config.recipes.pins import PinnedPrograms
from headworks.config.recipes.programs import Programs, check_packages, resolve_programs, upgrade_programs
from headworks.errors import Refused


def test_only_an_upgrade_changes_the_major_version(tmp_path: Path) -> None:
    programs = Programs.model_construct(commands=["kv"], path=[f"{tmp_path}/*"], conda="kv=18 cli", version_option="-V")
    checks = Checks(machine=True, home=str(tmp_path), path="")
    assert resolve_programs(programs, PinnedPrograms(), checks).packages == ("kv=18", "cli")
    for version in ("9", "15"):
        (tmp_path / version).mkdir()
        (tmp_path / version / "kv").write_text(f"#!/bin/sh\necho kv3 v={version}.2\n")
        (tmp_path / version / "kv").chmod(0o755)
    pinned = resolve_programs(programs, PinnedPrograms(), checks)
    assert pinned == PinnedPrograms((f"{tmp_path}/15",), "15")
    assert upgrade_programs(programs, pinned, "", checks) == pinned
    assert upgrade_programs(programs, pinned, "15.3", checks).packages == ("kv=15.3", "cli")
    shutil.rmtree(tmp_path / "15")
    assert resolve_programs(programs, pinned, checks).packages == ("kv=15", "cli")


@pytest.mark.parametrize("package", ["--offline", "../kv", "other::kv", "kv>=1", "kv="])
def test_packages_are_plain_names(package: str) -> None:
    with pytest.raises(Refused, match="not a valid conda package"):
        check_packages([package])
