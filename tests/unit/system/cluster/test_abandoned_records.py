"""`hw node rm` warns of the records that stay on the node."""

import pytest

from headworks.model.cluster.fleet import CheckIn, abandoned_records


@pytest.mark.parametrize(("backlog", "is_up", "is_unknown"), [(0, True, False), (None, True, True), (0, False, True)])
def test_a_stopped_stage_or_node_makes_the_backlog_unknown(backlog: int | None, is_up: bool, is_unknown: bool) -> None:
    warning = abandoned_records("box", CheckIn(0, "0.4.0", backlog), is_edge=True, is_up=is_up)
    assert ("is unknown" in warning) == is_unknown
