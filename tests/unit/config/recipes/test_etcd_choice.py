"""The etcd recipe avoids the releases that the store warns about."""

from pathlib import Path

import pytest

from headworks.config.recipes.programs import find_on_machine, programs_of
from headworks.config.recipes.recipe import SHIPPED
from headworks.store.etcd.engine import PATCH_VERSION_MIN


def test_the_recipe_and_the_warning_agree() -> None:
    expected = [f"{series}.{patch}" for series, patch in PATCH_VERSION_MIN.items()]
    assert programs_of(SHIPPED / "etcd").versions_fixed == expected


@pytest.mark.parametrize(
    ("installed", "chosen"),
    [(["3.6.1", "3.4.23", "3.5.28"], "3.5.28"), (["3.4.23", "3.7.0"], "3.7.0"), (["3.4.23", "3.5.16"], "3.4.23")],
)
def test_a_release_with_known_bugs_is_the_last_choice(tmp_path: Path, installed: list[str], chosen: str) -> None:
    for version in installed:
        (tmp_path / version).mkdir()
        (tmp_path / version / "etcd").write_text(f"#!/bin/sh\necho etcd Version: {version}")
        (tmp_path / version / "etcd").chmod(0o755)
    programs = programs_of(SHIPPED / "etcd").model_copy(update={"path": []})
    path = ":".join(str(tmp_path / version) for version in installed)
    assert find_on_machine(programs, "", path).directories == (str(tmp_path / chosen),)
