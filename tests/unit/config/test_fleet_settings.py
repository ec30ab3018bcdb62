"""`node: {every: LABELS}` and `${label:NAME}`."""

from pathlib import Path

import pytest

from headworks.config.building.host_checks import Checks
from headworks.config.deployed_app import PlatformContext, load_app
from headworks.config.reading.diagnostics import ConfigError
from headworks.config.run_environment import RunFacts, expand_unit
from headworks.errors import Refused
from headworks.model.specs import PlatformSpec, UnitSpec


def load(directory: Path, node: str = "any", argument: str = "x") -> UnitSpec:
    (directory / "app.yaml").write_text(f"app: a\nservices:\n  s: {{command: [echo, '{argument}'], node: {node}}}\n")
    return load_app(directory, PlatformContext(PlatformSpec("p", {}), str(directory)), Checks()).spec.units["a/s"]


@pytest.mark.parametrize("node", ["{every: {role: edge, rack: 1}}", "{every: day}"])
def test_every_takes_labels_and_is_still_a_valid_label_name(tmp_path: Path, node: str) -> None:
    assert str(load(tmp_path, node).node) == node


@pytest.mark.parametrize("node", ["{every: {}}", "{every: {a: b}, c: d}", "{every: {every: {a: b}}}"])
def test_a_malformed_selector_is_rejected(tmp_path: Path, node: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, node)
    assert "inside `every`" in caught.value.errors[0].message


def test_a_missing_label_needs_a_default(tmp_path: Path) -> None:
    facts = RunFacts(str(tmp_path), "a/s#1", 0.0)
    unit = load(tmp_path, argument="${label:site:-none}")
    assert expand_unit(unit, facts).argv[1] == "none"
    with pytest.raises(Refused, match="label `site` does not exist"):
        expand_unit(load(tmp_path, argument="${label:site}"), facts)
