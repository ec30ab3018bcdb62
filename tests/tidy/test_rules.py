"""Every file follows the conventions in CONTRIBUTING.md, as implemented in tests/support/tidy.py."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path

import pytest

from support import tidy
from support.tidy import ROOT, files

CODE = ("src", "scripts", "examples", "benchmarks")
SHOWN_MAX = 60

Rule = Callable[[str, str], Iterator[str]]  # text and path of a file → violations

RULES: dict[str, tuple[Iterable[str], Rule]] = {
    "modules and functions are small": (CODE, lambda text, _: tidy.size(text)),
    "names say something": (CODE, tidy.names),
    "every module says what it is": (("",), lambda text, _: tidy.docstring(text)),
    "nothing is mocked": (("",), lambda text, _: tidy.mocks(text)),
    "drivers are imported in one place": (("src",), tidy.drivers),
    "functions that some Pythons lack are called in one place": (("src",), tidy.rare),
    "boot needs nothing but Python": (("src/hwboot",), lambda text, _: tidy.standard_library_only(text)),
}


def broken(paths: Iterable[Path], rules: Mapping[str, Rule]) -> dict[str, list[str]]:
    """`file:line: message` for each violation, by rule name."""
    violations: dict[str, list[str]] = {name: [] for name in rules}
    for path in paths:
        name = str(path.relative_to(ROOT))
        text = path.read_text()
        for title, rule in rules.items():
            violations[title] += [f"{name}:{sentence}" for sentence in rule(text, name)]
    return violations


def fail_if(found: list[str]) -> None:
    if found:
        pytest.fail("\n".join([*found[:SHOWN_MAX], f"{len(found)} in all"]), pytrace=False)


@cache
def broken_in_modules() -> dict[str, list[str]]:
    """Every module is read and parsed once, for all rules."""
    violations: dict[str, list[str]] = {title: [] for title in RULES}
    paths = {title: set(files(".py", under=under)) for title, (under, _) in RULES.items()}
    assert all(paths.values()), "a rule looks at no file"
    for path in sorted(set().union(*paths.values())):
        for title, sentences in broken([path], {t: rule for t, (_, rule) in RULES.items() if path in paths[t]}).items():
            violations[title] += sentences
    return violations


@pytest.mark.parametrize("title", RULES)
def test_modules_follow_the_tidy_rules(title: str) -> None:
    fail_if(broken_in_modules()[title])


def test_no_file_is_machine_specific() -> None:
    kinds = (".py", ".md", ".yaml", ".toml", ".txt", ".sh", ".ini", ".cfg", ".js", ".html", ".css", ".json", "")
    fail_if(broken(files(*kinds), {"places": lambda text, _: tidy.places(text)})["places"])


def test_markdown_links_resolve() -> None:
    fail_if(broken(files(".md"), {"links": lambda text, name: tidy.links(text, ROOT / name)})["links"])


MANY_PARAMETERS = "def f(a, b, c, d, e, g): pass\n"
BAD: dict[str, tuple[Callable[[str], Iterator[str]], str]] = {
    "long module": (tidy.size, "x = 1\n" * 801),
    "long function": (tidy.size, "def f():\n" + "    x = 1\n" * 60),
    "many parameters": (tidy.size, MANY_PARAMETERS),
    "many parameters of a method": (tidy.size, "class A:\n    def f(self, a, b, c, d, e, g): pass\n"),
    "vague class": (tidy.names, "class UnitManager: pass\n"),
    "vague function": (tidy.names, "def run_helper(): pass\n"),
    "vague module": (lambda text: tidy.names(text, "src/headworks/utils.py"), "x = 1\n"),
    "no docstring": (tidy.docstring, "x = 1\n"),
    "mock": (tidy.mocks, "def f():\n    from unittest import mock\n"),
    "driver elsewhere": (lambda text: tidy.drivers(text, "src/headworks/core/x.py"), "import sqlite3\n"),
    "a rare function": (lambda text: tidy.rare(text, "src/hwboot/proc.py"), "import os\nos.pidfd_open(1)\n"),
    "boot with a package": (tidy.standard_library_only, "import psutil\n"),
    "boot with headworks": (tidy.standard_library_only, "from headworks.errors import Error\n"),
    "path of a machine": (tidy.places, "open('/ro" + "ot/x')\n"),
    "package index": (tidy.places, "https://pypi" + ".org/simple\n"),
    "dead link": (lambda text: tidy.links(text, ROOT / "README.md"), "see [this](docs/nowhere.md)\n"),
    "dead heading": (
        lambda text: tidy.links(text, ROOT / "LICENSE"),
        "see [this](CONTRIBUTING.md#nothing-of-this-name)\n",
    ),
}


@pytest.mark.parametrize("name", BAD)
def test_each_rule_detects_a_violation(name: str) -> None:
    rule, sample = BAD[name]
    assert len(list(rule(sample))) == 1


GOOD: dict[str, tuple[Callable[[str], Iterator[str]], str]] = {
    "keyword-only with defaults": (tidy.size, "class A:\n    def f(self, a, b, c, d, e, *, g=1, h=2): pass\n"),
    "words that contain a vague one": (tidy.names, "class Database: pass\ndef implied(): pass\n"),
    "links in code": (lambda text: tidy.links(text, ROOT / "README.md"), "```\n[a](b)\n```\n`[a](b)`\n"),
}


@pytest.mark.parametrize("name", GOOD)
def test_rules_accept_valid_code(name: str) -> None:
    rule, sample = GOOD[name]
    assert list(rule(sample)) == []
