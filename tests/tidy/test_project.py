"""The project's packaging promises: declared dependencies, permissive licences and a changelog."""

import re
import sys
import tomllib
from importlib import metadata

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from headworks.operations.self_update.packages import DEVELOPMENT_EXTRAS
from support.tidy import ROOT, files, imported

PERMISSIVE = re.compile(
    r"\b(MIT|BSD|0BSD|Apache|ISC|PSF|Python Software Foundation|Zlib|Unlicense|CNRI)\b", re.IGNORECASE
)
PYWIN32 = re.compile(r"win32\w+|pywintypes|ntsecuritycon|winerror")
COPYLEFT = re.compile(r"GPL|GNU|Mozilla|MPL|EUPL|CDDL|proprietary", re.IGNORECASE)

# Opt-in extras with unmodified LGPL code (psycopg, paramiko, asyncua) or MPL data (certifi).
CHOSEN_BY_USERS = {"postgresql", "patroni", "machine", "opcua", "acme", "apprise"}

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]


def installed(name: str, extras: frozenset[str] = frozenset()) -> set[str]:
    """A package and its transitive dependencies."""
    packages, waiting = set(), [(name, extras)]
    while waiting:
        package, requested_extras = waiting.pop()
        if package in packages:
            continue
        packages.add(package)
        for line in metadata.requires(package) or []:
            need = Requirement(line)
            if not need.marker or any(need.marker.evaluate({"extra": extra}) for extra in {"", *requested_extras}):
                waiting.append((need.name, frozenset(need.extras)))
    return packages


def licence(about: metadata.PackageMetadata) -> str:
    """The licence metadata of a package, on one line."""
    classifiers = [line for line in about.get_all("Classifier") or [] if line.startswith("License")]
    return " ".join([about.get("License-Expression") or "", *classifiers, (about.get("License") or "")[:60]]).strip()


def permissive(text: str) -> bool:
    return bool(PERMISSIVE.search(text)) and not COPYLEFT.search(text)


def test_dependencies_have_permissive_licences() -> None:
    """Includes the transitive dependencies of `headworks[modbus]`."""
    extras = frozenset(PROJECT["optional-dependencies"]) - DEVELOPMENT_EXTRAS - CHOSEN_BY_USERS
    packages = installed("headworks", extras)
    assert len(packages) > len(PROJECT["dependencies"])
    licences = {package: licence(metadata.metadata(package)) for package in packages}
    assert {package: text for package, text in licences.items() if not permissive(text)} == {}


@pytest.mark.parametrize(
    "text", ["GPL-3.0-only", "License :: OSI Approved :: GNU Lesser General Public License", "", "MIT AND GPL-2.0"]
)
def test_non_permissive_licences_are_detected(text: str) -> None:
    assert not permissive(text)


def entries(changelog: str) -> list[str]:
    """The changelog entries of the newest version."""
    newest = re.split(r"^## ", changelog, flags=re.MULTILINE)[1:2]
    return re.findall(r"^[-*] +\S.*", newest[0], re.MULTILINE) if newest else []


def test_the_newest_version_has_a_changelog_entry() -> None:
    text = (ROOT / "CHANGELOG.md").read_text()
    assert entries(text)
    assert f"## {PROJECT['version']}" in text or "## Unreleased" in text


def test_a_missing_changelog_entry_is_detected() -> None:
    assert entries("# Changelog\n\n## 2.0\n\n## 1.0\n\n- first\n") == []


def test_the_standard_project_documents_exist() -> None:
    for name in ("README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE"):
        assert (ROOT / name).stat().st_size > 300, name
    assert "Apache License" in (ROOT / "LICENSE").read_text()


def test_the_listed_examples_are_in_the_repository() -> None:
    assert ROOT / "examples" / "station" / "platform.yaml" in files(".yaml")


def undeclared(sources: dict[str, str]) -> set[str]:
    """Imported packages that are installed here but missing from pyproject.toml."""
    named = [*PROJECT["dependencies"], *(line for lines in PROJECT["optional-dependencies"].values() for line in lines)]
    declared = {canonicalize_name(Requirement(line).name) for line in named} | {"headworks"}
    declared.add("pydantic-core")  # each version of pydantic pins its own
    providers = metadata.packages_distributions()
    missing = set()
    for path, source in sources.items():
        for _, name in imported(source):
            top = name.split(".")[0]
            if PYWIN32.fullmatch(top):  # not installed here
                top = "pywin32"
            if top not in sys.stdlib_module_names and top not in {"headworks", "hwboot"}:
                names = {canonicalize_name(provider) for provider in providers.get(top, [top])}
                if not names & declared:
                    missing.add(f"{path} imports {top}")
    return missing


def test_source_imports_are_declared_dependencies() -> None:
    assert undeclared({str(path.relative_to(ROOT)): path.read_text() for path in files(".py", under=["src"])}) == set()


def test_imports_are_declared_dependencies() -> None:
    """The tests also import each other, the benchmarks and the example: modules that belong to no package."""
    own = {path.stem for path in files(".py", under=["tests", "benchmarks", "examples", "scripts"])} | {
        "artifacts",
        "support",
        "clients",
        "bank",
        "cpppo",  # installed apart, for a simulator in its own process
        *("adbc_driver_postgresql", "pandas", "pyodbc", "sqlalchemy"),  # likewise, as clients of the SQL endpoint
    }
    missing = undeclared({str(path.relative_to(ROOT)): path.read_text() for path in files(".py", under=["tests"])})
    assert {line for line in missing if line.split()[-1] not in own} == set()


def test_an_undeclared_import_is_noticed() -> None:
    assert undeclared({"x.py": "import attr, json\nfrom nowhere import this\nimport yaml\n"}) == {
        "x.py imports attr",
        "x.py imports nowhere",
    }
