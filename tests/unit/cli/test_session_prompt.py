"""Completion at the prompt of `hw session`."""

import pytest

from headworks.cli.session_prompt import fitting

WORDS, NAMES = ["every", "get", "values", "why"], ["gate", "web", "g1", "$goal"]


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("v", ["values"]),
        ("values g", ["get"]),
        ("every 5s: values g", ["get"]),
        ("hw values g", ["get"]),
        ("values get g", ["gate", "g1"]),
        ("why g", ["gate", "g1"]),
        ("every 5s: w", ["why"]),
        ("every 5s: why w", ["web"]),
    ],
)
def test_completion_depends_on_the_position_in_the_line(typed: str, offered: list[str]) -> None:
    assert fitting(typed, WORDS, NAMES) == offered
