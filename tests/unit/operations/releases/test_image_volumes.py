"""The unmounted volumes of an image do not move with their unit."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.config import load
from headworks.host.containers.images import StoredImage
from headworks.model.cluster.placement import NodeChoice
from headworks.operations.images import check_unit


@pytest.mark.parametrize("nodes", [(), ("east",)])
def test_only_a_unit_that_can_move_gets_a_warning(tmp_path: Path, nodes: tuple[str, ...]) -> None:
    (tmp_path / "platform.yaml").write_text("platform: p\nservices: {db: {image: 'docker.io/library/redis:7'}}")
    unit = replace(load(tmp_path).spec.units["main/db"], node=NodeChoice(names=nodes))
    messages: list[str] = []
    check_unit(unit, StoredImage("id", "", ["/data"], {}, {}), messages.append)
    assert any("may move to another node" in message for message in messages) == (not nodes)
