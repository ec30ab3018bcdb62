"""The state table of an instance."""

import pytest

from headworks.core.supervision.lifecycle import INPUT_OF, INPUTS, TABLE, diagram, follow
from headworks.model.state import Status


def test_the_transition_table_is_complete() -> None:
    assert set(TABLE) == {(status, name) for status in Status for name in INPUTS}
    assert set(INPUT_OF.values()) <= set(INPUTS)


def test_an_impossible_input_is_an_internal_error() -> None:
    with pytest.raises(AssertionError, match="invalid transition 'start'"):
        follow(Status.READY, "start")


def test_the_diagram_names_every_state() -> None:
    text = diagram()
    assert all(status.value in text for status in Status)
    assert "starting --> ready: ready" in text
