"""Each configuration error has a location, a source excerpt and a hint. The cases are the text files here."""

from pathlib import Path

import pytest

from support.config import STORIES, Story, seen, stories

CASES = [pytest.param(story, id=f"{path.stem}: {story.title}") for path in STORIES for story in stories(path)]


@pytest.mark.parametrize("story", CASES)
def test_a_configuration_error_matches_its_story(story: Story, tmp_path: Path) -> None:
    assert seen(story, tmp_path) == story.expected


def test_there_are_enough_stories() -> None:
    assert len(CASES) >= 30
