"""The work of loading a configuration grows linearly with its size, in every dimension."""

import json
from collections.abc import Callable
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest

from headworks.config import Checks, ConfigError, load
from headworks.config.building import cross_checks
from headworks.config.reading.diagnostics import Report
from headworks.config.reading.yaml_nodes import NODES_MAX, TEXT_BYTES_MAX, _measure, read
from headworks.config.schema.units import Task
from support.effort import calls_of

SMALL, TIMES = 60, 4
TASK = {"command": ["true"], "trigger": {"manual": True}}


def _many(count: int, one: Callable[[int], Any]) -> dict[str, Any]:
    return {f"n{number}": one(number) for number in range(count)}


def _days(count: int) -> list[str]:
    return [str(date(2026, 1, 1) + timedelta(days=number)) for number in range(count)]


DOCUMENTS: dict[str, Callable[[int], dict[str, Any]]] = {
    "variables, each for one unit": lambda count: {
        "vars": _many(count, str),
        "tasks": _many(count, lambda number: {**TASK, "command": ["echo", f"${{n{number}}}"]}),
    },
    "units with variables of their own": lambda count: {
        "vars": _many(count, str),
        "tasks": _many(count, lambda number: {**TASK, "vars": {"own": "x"}, "command": ["echo", "${own}"]}),
    },
    "classes that no unit uses": lambda count: {
        "classes": _many(count, lambda number: {"vars": {"v": "x"}, "nice": 1}),
        "tasks": _many(count, lambda number: TASK),
    },
    "dates of a calendar": lambda count: {"calendars": {"c": {"dates": _days(count)}}, "tasks": {"a": TASK}},
    "dates that a calendar leaves out": lambda count: {
        "calendars": {"c": {"weekdays": "Mo-Fr", "without": _days(count)}},
        "tasks": {"a": TASK},
    },
    "dates of a trigger": lambda count: {
        "tasks": {"a": {**TASK, "trigger": {"cron": "0 6 * * *", "days": _days(count), "except": _days(count // 2)}}}
    },
}


def _calls(path: Path, document: dict[str, Any], checks: Checks | None = None) -> int:
    """The number of function calls needed to load the document."""
    path.write_text(json.dumps({"platform": "p", **document}), encoding="utf-8")
    return calls_of(lambda: load(path, checks=checks))


def test_ten_thousand_units_with_ten_settings_each_fit_in_one_file() -> None:
    unit = """  job-1234:
    command: [python, jobs/report.py, --customer, "1234"]
    directory: ${root_dir}/jobs
    env: {CUSTOMER: customer-1234, REGION: north, DATABASE: "postgresql://db.example.com/billing"}
    zone: Europe/London
    trigger: {cron: "0 9 * * *", missed: skip}
    timeout: 10m
    retries: 3
    stop: {grace: 20s}
    labels: {team: billing, tier: gold}
    logs: {keep: 8MB}
"""
    node = read(unit, "platform.yaml", Report())
    assert node is not None
    assert 2 * 10_000 * _measure(node)[0] < NODES_MAX
    assert 2 * 10_000 * len(unit) < TEXT_BYTES_MAX


@pytest.mark.parametrize("kind", DOCUMENTS)
def test_loading_cost_is_linear_in_file_size(tmp_path: Path, kind: str) -> None:
    path = tmp_path / "platform.yaml"
    _calls(path, DOCUMENTS[kind](2))  # warm up
    small, large = (_calls(path, DOCUMENTS[kind](count)) for count in (SMALL, SMALL * TIMES))
    assert large < 1.5 * TIMES * small


def test_a_shared_program_is_resolved_once(tmp_path: Path) -> None:
    short, long = "/usr/bin:/bin", f"{':'.join(f'/none/{number}' for number in range(100))}:/usr/bin:/bin"

    def search(count: int) -> int:
        """The extra cost of the longer PATH."""
        document, path = {"tasks": _many(count, lambda _: TASK)}, tmp_path / "platform.yaml"
        return _calls(path, document, Checks(machine=True, path=long)) - _calls(
            path, document, Checks(path=short, machine=True)
        )

    search(1)  # warm up
    assert 100 <= search(SMALL) < 2 * search(1)


def test_units_share_default_settings() -> None:
    first, other = Task.model_validate({}), Task.model_validate({})
    assert first.restart is other.restart


@pytest.mark.parametrize(
    ("limit", "said"),
    [
        ("command", "limit for an argument or environment variable"),
        ("env", "limit for an argument or environment variable"),
    ],
)
def test_values_beyond_linux_limits_are_refused(tmp_path: Path, limit: str, said: str) -> None:
    path, most = tmp_path / "platform.yaml", 128 * 1024 - 1
    for text, valid in (("x" * (most - 2), True), ("x" * (most + 1), False), ("é" * (most // 2 + 1), False)):
        value: Any = {"A": text} if limit == "env" else ["echo", text]
        path.write_text(json.dumps({"platform": "p", "tasks": {"a": {**TASK, limit: value}}}), encoding="utf-8")
        if valid:
            load(path)
            continue
        with pytest.raises(ConfigError) as error:
            load(path)
        assert [said in mistake.message for mistake in error.value.errors] == [True]


def test_a_configuration_too_large_to_store_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path, text = tmp_path / "platform.yaml", "x" * 120_000
    monkeypatch.setattr(cross_checks, "CONFIG_BYTES_MAX", 32 << 20)
    units = _many(300, lambda number: {**TASK, "env": {"A": "${a}"}})
    path.write_text(json.dumps({"platform": "p", "vars": {"a": text}, "tasks": units}), encoding="utf-8")
    with pytest.raises(ConfigError) as error:
        load(path)
    assert ["size limit of 32 MiB" in mistake.message for mistake in error.value.errors] == [True]


def test_too_many_included_files_give_one_error(tmp_path: Path) -> None:
    names = [f"part-{number}.yaml" for number in range(270)]
    for name in names:
        (tmp_path / name).write_text("vars: {a: b}", encoding="utf-8")
    path = tmp_path / "platform.yaml"
    path.write_text("platform: p\ninclude:\n" + "".join(f"  - {name}\n" for name in names), encoding="utf-8")
    with pytest.raises(ConfigError) as error:
        load(path)
    assert [(mistake.line, mistake.message) for mistake in error.value.errors] == [
        (258, "too many included files (maximum 256)")
    ]
