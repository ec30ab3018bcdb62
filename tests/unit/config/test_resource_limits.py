"""`limits:` holds cgroup limits and rlimits."""

from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, Loaded, errors_of
from headworks.config.planning import plan
from headworks.model.digests import run_digest
from headworks.model.supervision.resource_limits import ResourceLimits
from support.config import loaded_from


def load(directory: Path, limits: str, checks: Checks | None = None) -> Loaded:
    return loaded_from(
        directory, f"version: 2\nplatform: p\nservices:\n  web: {{command: [sh], limits: {{{limits}}}}}", checks
    )


def test_cgroup_limits_and_rlimits_are_separated(tmp_path: Path) -> None:
    loaded = load(tmp_path, "memory: 500MB, cpus: 1.5, pids: 200, cpu: 30s, as: [1GB, unlimited]")
    unit = loaded.spec.units["main/web"]
    assert unit.resources == ResourceLimits(500_000_000, 1.5, 200)
    assert unit.limits == {"cpu": (30, 30), "as": (10**9, -1)}
    assert not loaded.warnings


@pytest.mark.parametrize(
    ("limits", "cpus"), [("memory: 500MB, cpu: 1.5, pids: 200", 1.5), ("cpu: 2, pids: 9", 2), ("cpu: 0.5", 0.5)]
)
def test_cpu_means_cpus_where_no_older_file_had_it(tmp_path: Path, limits: str, cpus: float) -> None:
    unit = load(tmp_path, limits).spec.units["main/web"]
    assert unit.resources and unit.resources.cpus == cpus and not unit.limits


def test_cpu_remains_an_rlimit_and_warns_without_a_unit(tmp_path: Path) -> None:
    loaded = load(tmp_path, "cpu: 2, memory: null")
    unit = loaded.spec.units["main/web"]
    assert unit.limits == {"cpu": (2, 2)} and not unit.needs_cgroup
    assert "`cpus: 2`" in loaded.warnings[0].hint


@pytest.mark.parametrize(
    ("limits", "hint"),
    [
        ("cpu: 2, cpus: 1", "use `cpus`"),
        ("cpu: 600, pids: 9", "`cpu: 600s`"),
        ("cpu: '${missing}'", ""),
        ("memory: 500", "with a unit"),
        ("memory: 0", "at least 4MB"),
        ("cpus: 0", "at least 0.01"),
        ("cpus: .nan", ""),
        ("pids: 0", "at least 1"),
        ("pids: 5000000", "at most 4194304"),
    ],
)
def test_invalid_limits_are_rejected(tmp_path: Path, limits: str, hint: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, limits)
    assert hint in errors_of(caught.value)[0].hint


def test_limits_are_rejected_without_cgroup_v2(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.foundation.procfs.CGROUP_MOUNT", tmp_path)
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, "pids: 5", Checks(machine=True))
    assert "unified_cgroup_hierarchy=1" in errors_of(caught.value)[0].hint


def test_a_new_limit_restarts_the_service(tmp_path: Path) -> None:
    old, new = load(tmp_path, "").spec, load(tmp_path, "memory: 1GB").spec
    (change,) = plan(old, new).changes
    assert (change.step, change.fields) == ("restart", ("limits",))
    assert change.why[0].startswith("limits.memory: ") and "1GB" in change.why[0]
    assert run_digest(old.units["main/web"]) != run_digest(new.units["main/web"])
