"""Stages produce the results of every released version, except for the changes that the manual lists.

The 0.1.0 preview (423e72b) has no stages. See `tests/support/differential/`.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import pytest

from support import platform_versions
from support.differential import NEXT, RELEASES, VERSIONS, driver
from support.differential.batches import WINDOW_QUERIES, batch
from support.differential.changes import (
    CORRECTIONS,
    PLANT_CORRECTIONS,
    RELEASED_BREAKS,
    TOPIC_CORRECTIONS,
    Difference,
    is_listed,
    is_same,
)
from support.differential.stages import STAGES, Pair, Stage
from support.platform_versions import ROOT
from support.sizes import FIRST_SEED, RELEASED_RESULT_INPUTS


def run_version(version: str, source: Path, inputs: list[list[list[Pair]]], directory: Path) -> dict[int, list[Any]]:
    """The outcomes of the stages that the version supports, by their index."""
    jobs = {
        index: (stage.settings, [[stage.payload(*pair) for pair in pairs] for pairs in inputs[index]])
        for index, stage in enumerate(STAGES)
        if VERSIONS.index(stage.since) <= VERSIONS.index(version)
    }
    return dict(zip(jobs, run_jobs(source, list(jobs.values()), directory), strict=True))


def run_jobs(source: Path, jobs: list[Any], directory: Path) -> list[Any]:
    directory.mkdir()
    unit = {"HEADWORKS_APP": "main", "HEADWORKS_UNIT": "stage", "HEADWORKS_BOOTSTRAP": "unused", "TZ": "UTC"}
    output = subprocess.check_output(
        [sys.executable, "-P", driver.__file__],
        input=json.dumps(jobs).encode(),
        cwd=directory,
        env={**os.environ, **unit, "PYTHONPATH": str(source)},
    )
    response = json.loads(output)
    assert response["package"] == str(source / "headworks")
    return list(response["outcomes"])


def unlisted_difference(stage: Stage, pairs: list[Pair], history: dict[str, Any]) -> str:
    """A release's rows are explained if they are a later version's, or if a later version has listed the change."""
    versions = list(history)
    for index, version in enumerate(versions[:-1]):
        is_explained = any(
            is_same(history[version], history[later])
            or is_listed(later, Difference(stage, pairs, history[version], history[later]))
            for later in versions[index + 1 :]
        )
        if not is_explained:
            return f"{stage.settings} on {stage.shape} {pairs}: {history[version]} in {version}, now {history[NEXT]}"
    return ""


def test_every_difference_from_a_release_is_listed(tmp_path: Path) -> None:
    if not all(platform_versions.earlier(tmp_path / version, commit) for version, commit in RELEASES.items()):
        pytest.skip("a shallow clone does not have the earlier commit")
    sources = {version: tmp_path / version / "src" for version in RELEASES} | {NEXT: ROOT / "src"}
    chance = Random(FIRST_SEED)
    inputs = [list(stage.inputs(chance, RELEASED_RESULT_INPUTS)) for stage in STAGES]
    outcomes = {name: run_version(name, source, inputs, tmp_path / f"run-{name}") for name, source in sources.items()}
    unlisted = []
    for index, stage in enumerate(STAGES):
        assert any(rows and driver.DEAD_LETTER not in rows for rows in outcomes[NEXT][index]), stage
        for number, pairs in enumerate(inputs[index]):
            history = {version: results[index][number] for version, results in outcomes.items() if index in results}
            if difference := unlisted_difference(stage, pairs, history):
                unlisted.append(difference)
                break
    assert not unlisted, "\n".join([f"TEST_SEED={FIRST_SEED}", *unlisted])


def test_windows_and_archives_of_irregular_batches_are_those_of_0_4(tmp_path: Path) -> None:
    """That is the last release to read each record on its own."""
    if not platform_versions.earlier(tmp_path / "0.4.0", RELEASES["0.4.0"]):
        pytest.skip("a shallow clone does not have the earlier commit")
    chance = Random(FIRST_SEED)
    settings = [{"sql": sql} for sql in WINDOW_QUERIES] + [{"to": "parquet"}] * 3
    jobs = [
        ({**stage, "has_batches": True}, [batch(chance) for _ in range(3)])
        for stage in settings * (RELEASED_RESULT_INPUTS // 12)
    ]
    released = run_jobs(tmp_path / "0.4.0/src", jobs, tmp_path / "released")
    current = run_jobs(ROOT / "src", jobs, tmp_path / "current")
    for (stage, batches), old, new in zip(jobs, released, current, strict=True):
        assert len(new) == len(batches)
        assert new == old, f"TEST_SEED={FIRST_SEED}: {stage}"


def test_a_changed_result_is_a_correction_only_if_it_is_right() -> None:
    stage = next(stage for stage in STAGES if stage.sql == "select a < b as result from records")
    right, wrong = [{"result": True}], [{"result": False}]

    def unlisted(*outcomes: list[Any]) -> str:
        history = dict(zip(("0.2.0", "0.3.0", "0.4.0", NEXT), outcomes, strict=True))
        return unlisted_difference(stage, [("08", "17")], history)

    assert not unlisted(right, wrong, right, right)
    assert unlisted(right, wrong, wrong, wrong)
    assert unlisted(right, right, wrong, wrong)
    assert unlisted(right, wrong, right, wrong)


def test_the_manual_lists_every_permitted_change() -> None:
    for version, area in [*CORRECTIONS, *RELEASED_BREAKS, *PLANT_CORRECTIONS, *TOPIC_CORRECTIONS]:
        assert f"\n| {area} |" in (ROOT / f"docs/upgrading/{version}.md").read_text()
