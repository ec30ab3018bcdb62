"""Errors in imported files have a location, a source excerpt and a hint."""

import pytest

from support.importers import STORIES, Story, seen, stories

CASES = [pytest.param(story, id=f"{path.stem}: {story.title}") for path in STORIES for story in stories(path)]


@pytest.mark.parametrize("story", CASES)
def test_import_output_matches_the_story(story: Story) -> None:
    assert seen(story) == story.expected


def test_there_are_enough_stories() -> None:
    assert len(CASES) >= 20
