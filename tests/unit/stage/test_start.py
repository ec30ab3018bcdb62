"""The conditions for a stage to become ready."""

import sys
import threading
from pathlib import Path

import pytest

from headworks.config.building.host_checks import Checks
from headworks.config.loading import load
from headworks.errors import Refused
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import deliveries_of


def test_a_stage_is_ready_once_it_reports_readiness(tmp_path: Path) -> None:
    """A fixed delay would not do: on a busy machine, detecting a missing plugin takes over a second."""
    stages = "{copy: {from: a, to: b}, other: {from: a, to: c, ready: spawned}}"
    (tmp_path / "platform.yaml").write_text(f"version: 2\nplatform: p\ntopics: {{a: {{}}}}\nstages: {stages}\n")
    units = load(str(tmp_path), checks=Checks.here(str(tmp_path))).spec.units
    assert {name: unit_spec.ready.kind for name, unit_spec in units.items()} == {
        "main/copy": "notify",
        "main/other": "spawned",
    }


@pytest.mark.parametrize(
    ("extra", "package", "target"),
    [("postgresql", "psycopg", "postgresql://127.0.0.1/plant?table=copy"), ("parquet", "pyarrow", "parquet:files/")],
)
def test_a_missing_extra_is_reported(extra: str, package: str, target: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HEADWORKS_BOOTSTRAP", "127.0.0.1:1")  # it fails before connecting
    monkeypatch.setitem(sys.modules, package, None)
    for module in [name for name in sys.modules if name.startswith(f"headworks.connectors.{extra}.runtime.")]:
        monkeypatch.delitem(sys.modules, module)
    with pytest.raises(Refused, match=f"the package {package} is not installed") as refused:
        deliveries_of(StageSpec("raw", (target,)), 1, threading.Event())
    assert f" '{package}" in refused.value.hint
