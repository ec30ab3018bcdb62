"""Replays every story in this directory against the core."""

import os
from pathlib import Path

import pytest

from support.core_stories import retell

STORIES = sorted(Path(__file__).parent.glob("*.txt"))


@pytest.mark.parametrize("path", STORIES, ids=lambda path: path.stem)
def test_core_decisions_match_the_story(path: Path) -> None:
    text = path.read_text()
    today = retell(text)
    if os.environ.get("REWRITE_STORIES"):
        path.write_text(today)
    assert today == text, f"{path.name} is told differently now; REWRITE_STORIES=1 writes it again"
