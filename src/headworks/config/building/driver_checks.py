"""Lets the drivers of plugins validate the options, fields and devices of their stages.

A driver runs in a child process (`stage/driver_check.py`), so a broken one cannot break `hw`. A missing or broken
driver is only a warning, because it must not prevent the other units from being applied.
"""

import os
import subprocess
import sys
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from headworks import plugins
from headworks.connector_api.declaration import FieldProblem, unresolved_options
from headworks.connector_api.lists.node_lists import sample_stages
from headworks.connector_api.registry import driver_plugin_of, parse_with_placeholders
from headworks.errors import NotFound, Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.native.accounts import effective_uid
lazy from headworks.config.building.declared import Declared

CHECK_S_MAX = 20.0  # below the watchdog of a stage, which also runs the check
PROBLEMS_MAX = 50  # of one stage
CAUSE_CHARS_MAX = 500


def check_drivers(stages: Iterable[tuple[Declared, StageSpec]], home: str) -> None:
    """Starts one process for each driver."""
    by_driver: dict[str, list[tuple[Declared, StageSpec]]] = {}
    for declared, stage in stages:
        by_driver.setdefault(driver_plugin_of(stage.source), []).append((declared, stage))
    for name, users in by_driver.items():
        try:
            plugins.find(home, name, plugins.DRIVER)
            results = _run_driver(home, name, [stage for _, stage in users])
        except (NotFound, Unavailable) as error:
            for declared, _ in users:
                declared.warn(("from",), error.message, error.hint)
            continue
        for (declared, stage), problems in zip(users, results, strict=True):
            _report(declared, stage, problems)


def driver_objections(home: str, name: str, stages: Sequence[StageSpec]) -> list[str]:
    """For each stage, the first reason why the installed driver cannot run it, or an empty string."""
    try:
        return [problems[0].message if problems else "" for problems in _run_driver(home, name, stages)]
    except Unavailable as error:
        return [error.message] * len(stages)


def _run_driver(home: str, name: str, stages: Sequence[StageSpec]) -> list[list[FieldProblem]]:
    """The problems of each stage, on all of its nodes."""
    samples = [(index, sample) for index, stage in enumerate(stages) for sample in sample_stages(stage)]
    results = _run_child(home, name, [sample for _, sample in samples])
    problems = [list[FieldProblem]() for _ in stages]
    for (index, _), result in zip(samples, results, strict=True):
        known = set(problems[index])
        problems[index] += [problem for problem in result if problem not in known]
    return problems


def _run_child(home: str, name: str, stages: Sequence[StageSpec]) -> list[list[FieldProblem]]:
    requests = []
    for stage in stages:
        address = parse_with_placeholders(stage.source)
        requests.append((address, stage, unresolved_options(stage.source, address)))
    command = [sys.executable, "-P", "-B", "-m", "headworks.stage.driver_check", os.path.abspath(home), name]
    stdin = msgspec.json.encode(requests)
    try:
        done = subprocess.run(
            command, input=stdin, capture_output=True, timeout=CHECK_S_MAX, check=True, **_owner(home)
        )
        return msgspec.json.decode(done.stdout, type=list[list[FieldProblem]])
    except subprocess.CalledProcessError as error:
        last_line = error.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        cause = last_line[:CAUSE_CHARS_MAX] or f"it exited with status {error.returncode}"
    except subprocess.TimeoutExpired:
        cause = f"it did not finish within {CHECK_S_MAX:g}s"
    except (OSError, msgspec.DecodeError) as error:
        cause = str(error)
    hint = "install a working version with `hw plugin add`"
    raise Unavailable(f"cannot validate the stage with the driver `{name}`: {cause}", hint=hint)


def _owner(home: str) -> dict[str, Any]:
    """The home's owner can edit its plugins, so root does not run them with its own privileges."""
    status = os.stat(home)
    if effective_uid() != 0 or status.st_uid == 0:
        return {}
    return {"user": status.st_uid, "group": status.st_gid, "extra_groups": []}


def _report(declared: Declared, stage: StageSpec, problems: Sequence[FieldProblem]) -> None:
    inline = dict(stage.fields)
    for name, message, hint, _ in problems[:PROBLEMS_MAX]:
        if not name:
            declared.refuse(("from",), message, hint)
        elif name in inline:
            declared.refuse(("fields", name), message, hint)
        else:
            declared.refuse(("tags",), f"cannot use the tag `{name}`: {message}", hint)
    if len(problems) > PROBLEMS_MAX:
        declared.refuse(("from",), f"the driver reports {len(problems) - PROBLEMS_MAX:,} further errors")
