"""Every connector package is complete, and a new one needs no change to any other module."""

import json
import re
import subprocess
import sys
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import pytest

from headworks.config import load
from headworks.connector_api.registry import DECLARATIONS, EXTRAS, SOURCES, TARGETS, connectors_of
from support.tidy import ROOT

PACKAGES = [Path(str(module.__file__)).parent for module in DECLARATIONS]
NEW_DECLARATION = """
from headworks.connector_api.declaration import Connector, Option, Problem, Scheme, any_text, split_path
from headworks.model.stage.specs import Address

def parse(text, declared):
    path, options = split_path(text, declared, "`x7+file:`")
    return Address("x7+file", path, "", options)

SCHEME = Scheme("x7+file", "X7", parse, extra="x7", form="x7+file:PATH", is_local=True)
OPTIONS = {"block": Option(any_text, "The block size")}
TARGETS = (
    Connector(
        SCHEME,
        "headworks.connectors.x7.runtime.target:create_target",
        OPTIONS,
        warn=lambda address: Problem("small blocks are slow") if address.options.get("block") == "1" else None,
        writing_options=("block",),
    ),
)
EXTRAS = {"x7": ("x7_library",)}
"""
USE_NEW_CONNECTOR = """
import json, sys
from pathlib import Path
import headworks.connectors

headworks.connectors.__path__.append(str(Path("connectors").absolute()))
sys.path.append(sys.argv[1])
import generate
from headworks import extras
from headworks.cli.remote.live_data import stage_paths
from headworks.config import load
from headworks.config.needed_extras import platform_extras
from headworks.config.schema.stages import Stage
from headworks.errors import Refused
from headworks.system.requests.renamed_stages import check_renamed

old, new = load("old.yaml"), load("new.yaml")
facts = {
    "warnings": [warning.message for warning in new.warnings],
    "extras": {extra: extras.is_installed(extra) for extra in platform_extras(old.spec)},
    "paths": list(stage_paths(old.spec.units["main/old"])),
    "reference": Stage.model_fields["to"].description + generate.options_table("target x7+file"),
}
try:
    check_renamed(old.spec.units, new.spec.units)
except Refused as error:
    facts["rename"] = error.code
print(json.dumps(facts))
"""
VALIDATE = """
import json, sys
from contextlib import suppress
from headworks.config import Checks, load
from headworks.config.reading.diagnostics import ConfigError

warnings = [warning.message for path in sys.argv[1:] for warning in load(path).warnings]
for path in sys.argv[1:]:
    with suppress(ConfigError):  # a plugin may be missing on this machine, or a port in use
        load(path, checks=Checks.here("."))
print(json.dumps({"warnings": warnings, "modules": list(sys.modules)}))
"""


def run(directory: Path, program: str, *arguments: Path) -> Any:
    command = [sys.executable, "-c", program, *map(str, arguments)]
    return json.loads(subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, check=True).stdout)


@pytest.mark.parametrize("package", PACKAGES, ids=lambda package: package.name)
def test_a_package_has_tests_and_an_example_that_uses_it(package: Path) -> None:
    assert list((ROOT / "tests/connectors" / package.name).glob("test_*.py"))
    spec = load(package / "example.yaml").spec
    declaration = DECLARATIONS[PACKAGES.index(package)]
    declared = (*getattr(declaration, "SOURCES", ()), *getattr(declaration, "TARGETS", ()))
    used = {address.kind for unit in spec.units.values() if unit.stage for _, address, _ in connectors_of(unit.stage)}
    assert used & {connector.scheme.name for connector in declared}


def test_every_declared_function_exists() -> None:
    for connector in (*SOURCES.values(), *TARGETS.values()):
        scheme = connector.scheme
        names = (connector.constructor, connector.preview, connector.recompute, connector.archive)
        for name in filter(None, (*names, scheme.slots, scheme.locate, scheme.lookup)):
            assert callable(resolve_name(name))


def test_validation_imports_no_driver(tmp_path: Path) -> None:
    result = run(tmp_path, VALIDATE, *(package / "example.yaml" for package in PACKAGES))
    drivers = {"urllib3", *(module for modules in EXTRAS.values() for module in modules)}
    assert result["warnings"] == []
    assert drivers.isdisjoint(result["modules"])
    assert not [name for name in result["modules"] if re.match(r"headworks\.(stage|connectors\.\w+\.runtime)\b", name)]


def test_a_new_connector_needs_only_its_own_package(tmp_path: Path) -> None:
    (tmp_path / "connectors/x7").mkdir(parents=True)
    (tmp_path / "connectors/x7/declaration.py").write_text(NEW_DECLARATION)
    for name, target in (("old", "x7+file:out"), ("new", "x7+file:./out?block=1")):
        config = {"platform": "p", "topics": {"t": {}}, "stages": {name: {"from": "t", "to": target}}}
        (tmp_path / f"{name}.yaml").write_text(json.dumps(config))
    facts = run(tmp_path, USE_NEW_CONNECTOR, ROOT / "scripts")
    reference = facts.pop("reference")
    assert "`x7+file:PATH` for X7" in reference and "The block size" in reference
    assert facts == {
        "warnings": ["small blocks are slow"],
        "extras": {"x7": False},
        "paths": ["out"],
        "rename": "renamed_stage",
    }
