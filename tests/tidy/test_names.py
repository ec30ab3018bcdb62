"""Modules and classes can be found by their names. The rules: tests/support/tidy_names.py."""

from collections.abc import Callable, Iterator

import pytest

from support.tidy import ROOT
from support.tidy_names import (
    Sources,
    classes_of_one_name,
    lost_files,
    sources,
    unused,
)

# Permitted duplicate class names, with the reason.
SAME_NAME = {"Shared": "units import one for threads or one for asyncio, and both names are public"}


def check(found: Iterator[str], exceptions: dict[str, str]) -> None:
    lines = {line.partition(": ")[0]: line for line in found}
    wrong = [line for name, line in lines.items() if name not in exceptions]
    assert not wrong, "\n".join(wrong)
    assert not exceptions.keys() - lines.keys(), "these exceptions are not needed any more"


def test_modules_named_in_strings_exist() -> None:
    assert not list(lost_files(sources(ROOT / "src")))


def test_class_names_are_unique() -> None:
    check(classes_of_one_name(sources(ROOT / "src")), SAME_NAME)


BAD: dict[str, tuple[Callable[[Sources], Iterator[str]], Sources]] = {
    "lost file": (lost_files, {"p/a/b.py": '"""Read next: `c.py`."""\n'}),
    "lost page": (lost_files, {"p/a/b.py": "x = 1  # see docs/no-such-page.md\n"}),
    "lost file in a comment": (lost_files, {"p/a/b.py": "x = 1  # as in a/c.py\n"}),
    "two classes": (classes_of_one_name, {"p/a/b.py": "class A: pass\n", "p/a/c.py": "class A: pass\n"}),
    "a module for tests only": (unused, {"p/a.py": "x = 1\n", "p/__init__.py": ""}),
}


@pytest.mark.parametrize("name", BAD)
def test_each_naming_rule_detects_a_violation(name: str) -> None:
    rule, sample = BAD[name]
    assert len(list(rule(sample))) == 1


GOOD: dict[str, tuple[Callable[[Sources], Iterator[str]], Sources]] = {
    "a neighbour": (lost_files, {"p/a/b.py": '"""Read next: `c.py`, `a/c.py`."""\n', "p/a/c.py": ""}),
    "other packages": (classes_of_one_name, {"p/a/b.py": "class A: pass\n", "p/b/c.py": "class A: pass\n"}),
    "private classes": (classes_of_one_name, {"p/a/b.py": "class _A: pass\n", "p/a/c.py": "class _A: pass\n"}),
}


@pytest.mark.parametrize("name", GOOD)
def test_naming_rules_accept_valid_code(name: str) -> None:
    rule, sample = GOOD[name]
    assert list(rule(sample)) == []
