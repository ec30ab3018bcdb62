"""The documentation of shipped recipes and dependencies is complete, and outdated servers are not used."""

import tomllib
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement

from headworks.config import Checks
from headworks.config.recipes.pins import PinnedPrograms
from headworks.config.recipes.programs import Programs, find_on_machine, untested_version
from headworks.config.recipes.recipe import RECIPE_FILE, SHIPPED
from headworks.errors import NotFound
from headworks.operations.self_update.packages import DEVELOPMENT_EXTRAS

ROOT = Path(__file__).parents[3]
PAGES = [
    *ROOT.glob("docs/databases/*.md"),
    ROOT / "docs/devices/mosquitto.md",
    ROOT / "docs/clusters/floating-address.md",
]


@pytest.mark.parametrize("name", ["postgresql", "redis", "valkey", "mosquitto", "keepalived", "s3", "prometheus"])
def test_all_variables_are_documented(name: str) -> None:
    recipe = yaml.safe_load((SHIPPED / name / RECIPE_FILE).read_text())
    manual = "".join(page.read_text() for page in PAGES)
    options = recipe.get("when", {})
    for part in (recipe, *options.values()):
        variables = {variable for key in ("vars", "ports", "binding") for variable in part.get(key, {})}
        assert [variable for variable in variables - options.keys() if f"`{variable}`" not in manual] == []


def test_all_python_dependencies_are_listed() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    optional = project["optional-dependencies"]
    extras = [text for extra in optional.keys() - DEVELOPMENT_EXTRAS for text in optional[extra]]
    page = (ROOT / "docs/reference/third-party.md").read_text()
    assert [text for text in project["dependencies"] + extras if f"\n| `{Requirement(text).name}` |" not in page] == []


def test_a_server_below_the_minimum_version_is_ignored(tmp_path: Path) -> None:
    for version in ("4.9", "4.18.1"):
        (tmp_path / version).mkdir()
        (tmp_path / version / "server").write_text(f"#!/bin/sh\necho {version}")
        (tmp_path / version / "server").chmod(0o755)
    settings = {"commands": ["server"], "version_option": "-V", "version_min": "4.18"}
    programs = Programs.defaults().model_copy(update=settings)
    assert find_on_machine(programs, "", f"{tmp_path}/4.9:{tmp_path}/4.18.1").directories == (f"{tmp_path}/4.18.1",)
    with pytest.raises(NotFound, match=r"version 4\.18 or later"):
        find_on_machine(programs, "", f"{tmp_path}/4.9")


@pytest.mark.parametrize(
    ("version", "is_newer"), [("2.0.20", False), ("2.1.99", False), ("2.2.0", True), ("10.0", True)]
)
def test_a_server_above_the_tested_version_is_detected(tmp_path: Path, version: str, *, is_newer: bool) -> None:
    settings = {"commands": ["server"], "version_option": "-V", "version_tested": "2.1"}
    programs, checks = Programs.defaults().model_copy(update=settings), Checks.here(tmp_path)
    (tmp_path / "server").write_text(f"#!/bin/sh\necho {version}")
    (tmp_path / "server").chmod(0o755)
    downloaded = PinnedPrograms.from_packages(["my-server"])
    (records := downloaded.prefix(tmp_path) / "conda-meta").mkdir(parents=True)
    for name in (f"my-server-{version}-h1_0.json", "my-server-tools-99.0-h1_0.json"):
        (records / name).touch()
    for pinned in (PinnedPrograms((str(tmp_path),)), downloaded):
        assert untested_version(programs, pinned, checks) == (version if is_newer else "")


def test_every_server_with_data_reports_its_version() -> None:
    recipes = [yaml.safe_load(path.read_text()) for path in SHIPPED.glob(f"*/{RECIPE_FILE}")]
    assert all(recipe["programs"]["version_option"] for recipe in recipes if "data" in recipe.get("service", {}))
