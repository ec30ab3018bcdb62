"""Completion at the prompt of `hw session`."""

from __future__ import annotations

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
def test_a_word_is_completed_by_what_can_stand_there(typed: str, offered: list[str]) -> None:
    assert fitting(typed, WORDS, NAMES) == offered
