"""`${node}` expands to the name of the node."""

from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, RunFacts, expand_unit
from headworks.nodes import identity
from support.config import loaded_from


def test_the_node_name_follows_cluster_membership(tmp_path: Path) -> None:
    text = """
version: 2
platform: p
tasks:
  a: {command: [echo, '${node}'], env_file: '${node}.env'}
  b: {command: [echo], env_file: './${node}.env'}
"""
    identity.save(tmp_path, identity.Identity("edge-1", "p", "", "", "main", "", "1"))
    (tmp_path / "edge-1.env").write_text("SITE=north")
    unit = loaded_from(tmp_path, text, Checks.here(tmp_path)).spec.units["main/a"]
    facts = RunFacts(str(tmp_path), "main/a#1", 0.0, root_dir=str(tmp_path))
    launch = expand_unit(unit, facts)
    assert (launch.argv[1], launch.env["SITE"]) == ("edge-1", "north")
    identity.remove(tmp_path)
    (tmp_path / "local.env").touch()
    assert expand_unit(unit, facts).argv[1] == "local"


@pytest.mark.parametrize("reference", ["${secret:${node}}", "${secret:a b}", "${secret:db"])
@pytest.mark.parametrize(
    "unit",
    [
        "tasks: {a: {command: [echo], env: {A: 'REFERENCE'}}}",
        "tasks: {a: {command: [echo, 'REFERENCE'], env_file: 'REFERENCE'}}",
        "stages: {a: {from: readings, to: 'postgresql://app:REFERENCE@db/x?table=t'}}",
    ],
)
def test_an_invalid_secret_reference_is_a_configuration_error(tmp_path: Path, unit: str, reference: str) -> None:
    with pytest.raises(ConfigError) as raised:
        loaded_from(tmp_path, "version: 2\nplatform: p\n" + unit.replace("REFERENCE", reference), Checks.here(tmp_path))
    assert any(
        "invalid secret name" in error.message or "unterminated" in error.message for error in raised.value.errors
    )
