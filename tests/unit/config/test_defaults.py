"""The defaults in the schema, the model and boot agree. They are duplicated because none may import another."""

from pathlib import Path

from headworks.model.specs import Logs, Probe, Ready, Restart, Stop, TopicSpec, UnitSpec, Watch
from headworks.system.boot.stop_settings import stop_settings
from hwboot import wire
from support.config import loaded_from

TEXT = """
platform: p
services:
  plain: {command: [sh]}
  full: {command: [sh], watch: a.toml, health: {tcp: 127.0.0.1:1}}
topics: {levels: {}}
"""


def test_the_schema_has_the_defaults_of_the_model(tmp_path: Path) -> None:
    spec = loaded_from(tmp_path, TEXT).spec
    plain, full = spec.units["main/plain"], spec.units["main/full"]
    assert (plain.ready, plain.restart, plain.stop, plain.logs) == (Ready(), Restart(), Stop(), Logs())
    assert full.health == Probe("tcp", "127.0.0.1:1")
    assert full.watch is not None and full.watch == Watch(full.watch.files)
    assert spec.topics["levels"] == TopicSpec("levels", origin=spec.topics["levels"].origin)


def test_boot_has_the_defaults_of_the_model() -> None:
    unit = UnitSpec("main", "web", "service", ("sh",), "/")
    assert wire.stop_settings({}) == wire.stop_settings(stop_settings(unit, rank=0))
