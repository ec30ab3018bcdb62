"""Modules and classes can be found by their names. The rules: tests/support/tidy_names.py."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from support.tidy import ROOT
from support.tidy_names import (
    Sources,
    classes_of_one_name,
    lonely,
    lost_files,
    old_terms,
    sources,
    unused,
    vague_actors,
)

# Two classes of a package may share a name for the reason behind them.
SAME_NAME = {"Shared": "units import one for threads or one for asyncio, and both names are public"}

# A short module may have one user for the reason behind it.
ON_ITS_OWN = {
    "headworks/config/building/limits.py": "each section of the schema has its own builder",
    "headworks/operations/backup/volumes.py": "selecting volumes is a separate job from writing the archive",
    "headworks/system/api/limit_metrics.py": "it reads cgroups, unlike the other metrics",
    "headworks/system/proxy/holds.py": "it owns sockets, whereas the reconciler only decides",
    "headworks/system/runs/hooks/server_version.py": "each optional run hook has its own module",
    "headworks/system/runs/hooks/storage.py": "each optional run hook has its own module",
    "headworks/cli/platform_upgrade/node_script.py": "it is copied to other nodes and runs there alone",
    "headworks/streams/broker/commit_throttle.py": "it is a pure policy, tested without a broker",
}

# A name that others use keeps its spelling.
OLD_TERMS_KEPT = {
    "headworks/cli/checks/processes.py:strangers": "people name this check: `hw doctor strangers`",
    "headworks/host/releases/archives.py:tell": "tarfile calls it",
}


def check(found: Iterator[str], exceptions: dict[str, str]) -> None:
    lines = {line.partition(": ")[0]: line for line in found}
    wrong = [line for name, line in lines.items() if name not in exceptions]
    assert not wrong, "\n".join(wrong)
    assert not exceptions.keys() - lines.keys(), "these exceptions are not needed any more"


def test_modules_named_in_texts_exist() -> None:
    assert not list(lost_files(sources(ROOT / "src")))


def test_a_class_has_a_name_of_its_own() -> None:
    check(classes_of_one_name(sources(ROOT / "src")), SAME_NAME)


def test_a_short_module_has_more_than_one_user() -> None:
    check(lonely(sources(ROOT / "src")), ON_ITS_OWN)


def test_names_are_the_terms_that_engineers_search_for() -> None:
    check(old_terms(sources(ROOT / "src")), OLD_TERMS_KEPT)


@pytest.mark.parametrize("folder", ["src", "tests", "scripts"])
def test_texts_name_the_actor(folder: str) -> None:
    assert not list(vague_actors(sources(ROOT / folder)))


BAD: dict[str, tuple[Callable[[Sources], Iterator[str]], Sources]] = {
    "lost file": (lost_files, {"p/a/b.py": '"""Read next: `c.py`."""\n'}),
    "lost page": (lost_files, {"p/a/b.py": "x = 1  # see docs/no-such-page.md\n"}),
    "lost file in a comment": (lost_files, {"p/a/b.py": "x = 1  # as in a/c.py\n"}),
    "two classes": (classes_of_one_name, {"p/a/b.py": "class A: pass\n", "p/a/c.py": "class A: pass\n"}),
    "one user": (lonely, {"p/a.py": "x = 1\n", "p/b.py": "from p.a import x\n"}),
    "a module for tests only": (unused, {"p/a.py": "x = 1\n", "p/__init__.py": ""}),
    "an old module": (old_terms, {"p/deeds.py": "x = 1\n"}),
    "an old private name": (old_terms, {"p/a.py": "def a():\n    def _tell(): pass\n"}),
    "an old method": (old_terms, {"p/a.py": "class A:\n    def settle(self): pass\n"}),
    "an actor without a name": (vague_actors, {"p/a.py": '"""Whoever speaks slowly waits."""\n'}),
}


@pytest.mark.parametrize("name", BAD)
def test_each_rule_finds_its_fault(name: str) -> None:
    rule, sample = BAD[name]
    assert len(list(rule(sample))) == 1


GOOD: dict[str, tuple[Callable[[Sources], Iterator[str]], Sources]] = {
    "a neighbour": (lost_files, {"p/a/b.py": '"""Read next: `c.py`, `a/c.py`."""\n', "p/a/c.py": ""}),
    "other packages": (classes_of_one_name, {"p/a/b.py": "class A: pass\n", "p/b/c.py": "class A: pass\n"}),
    "private classes": (classes_of_one_name, {"p/a/b.py": "class _A: pass\n", "p/a/c.py": "class _A: pass\n"}),
    "a user of that name": (vague_actors, {"p/a.py": '"""As the user `nobody`."""\nx = "nobody"\n'}),
    "two users": (
        lonely,
        {"p/a.py": "x = 1\n", "p/b.py": "from p.a import x\n", "p/c.py": "from p import a\n"},
    ),
}


@pytest.mark.parametrize("name", GOOD)
def test_no_rule_finds_what_is_right(name: str) -> None:
    rule, sample = GOOD[name]
    assert list(rule(sample)) == []
