"""The locked versions agree with pyproject.toml and the recipes. `make lock` repairs a failure."""

import re
import tomllib
from collections.abc import Iterable
from importlib import metadata
from itertools import chain

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from headworks.operations.services.tested_versions import read_versions, with_tested_versions
from lock_servers import environments
from support.tidy import ROOT

PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PROJECT = PYPROJECT["project"]
LOCK = (ROOT / "constraints.txt").read_text()
PYTHONS = [classifier.split()[-1] for classifier in PROJECT["classifiers"] if "Python :: 3." in classifier]
DECLARED = [
    *PYPROJECT["build-system"]["requires"],
    *PROJECT["dependencies"],
    *chain(*PROJECT["optional-dependencies"].values(), *PYPROJECT["dependency-groups"].values()),
]


def applies(requirement: Requirement, **environment: str) -> bool:
    return requirement.marker is None or requirement.marker.evaluate(environment)


def locked_versions(**environment: str) -> dict[str, str]:
    """Fails on any line but an exact version, such as an option or a path."""
    versions: dict[str, str] = {}
    for line in LOCK.splitlines():
        if text := line.partition("#")[0].strip():
            pin = Requirement(text)
            (specifier,) = pin.specifier
            assert specifier.operator == "==" and not pin.extras, line
            if applies(pin, **environment):
                assert pin.name not in versions, line
                versions[pin.name] = specifier.version
    return versions


def unsatisfied(requirements: Iterable[str], **environment: str) -> list[str]:
    versions = locked_versions(**environment)
    failures = []
    for requirement in map(Requirement, requirements):
        version = versions.get(canonicalize_name(requirement.name))
        if applies(requirement, **environment) and (version is None or version not in requirement.specifier):
            failures.append(str(requirement))
    return failures


@pytest.mark.parametrize("architecture", ["x86_64", "aarch64"])
@pytest.mark.parametrize("python", PYTHONS)
def test_the_lock_satisfies_every_requirement(python: str, architecture: str) -> None:
    environment = {"python_version": python, "python_full_version": f"{python}.0", "platform_machine": architecture}
    assert unsatisfied(DECLARED, **environment) == [], "run `make lock UPGRADE=none`"


def test_an_unsatisfied_requirement_is_detected() -> None:
    assert unsatisfied(["PyYAML>=6", "click<1", "unlocked"]) == ["click<1", "unlocked"]


def test_the_lock_has_no_removed_requirement() -> None:
    direct = {line.partition("==")[0] for line in LOCK.splitlines() if "(pyproject.toml" in line}
    assert direct == {canonicalize_name(Requirement(text).name) for text in DECLARED}, "run `make lock UPGRADE=none`"


def test_the_lock_names_no_index() -> None:
    assert "://" not in LOCK


def test_the_requirements_of_the_package_are_ranges() -> None:
    assert [text for text in DECLARED if "==" in str(Requirement(text).specifier)] == []


def test_each_range_begins_at_the_locked_version() -> None:
    locked = dict(re.findall(r"(?m)^([\w-]+)==(\S+)", LOCK))
    outdated = [
        f"{requirement.name}>={locked[canonicalize_name(requirement.name)]}"
        for requirement in map(Requirement, DECLARED)
        for bound in requirement.specifier
        if bound.operator == ">=" and bound.version != locked[canonicalize_name(requirement.name)]
    ]
    assert outdated == [], "raise these bounds in pyproject.toml"


def test_the_tests_run_with_the_locked_versions() -> None:
    """Includes indirect dependencies, which only the installed metadata shows."""
    versions = locked_versions()
    pending = [Requirement("headworks[modbus,test]")]
    visited = set(pending)
    while pending:
        parent = pending.pop()
        for requirement in set(map(Requirement, metadata.requires(parent.name) or ())) - visited:
            if any(applies(requirement, extra=extra) for extra in ("", *parent.extras)):
                name = canonicalize_name(requirement.name)
                assert metadata.version(name) == versions.get(name), f"{name} differs from constraints.txt"
                visited.add(requirement)
                pending.append(requirement)


def test_every_downloaded_server_has_a_tested_version() -> None:
    servers = [packages[0] for packages in environments()]
    assert set(with_tested_versions(servers)) == {f"{name}=={version}" for name, version in read_versions().items()}
