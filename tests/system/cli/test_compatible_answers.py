"""JSON fields, exit statuses and the environment of units stay compatible with an older version."""

from collections.abc import Iterator

import pytest

from support import answers, offer
from support.cli import site


@pytest.fixture(scope="module")
def now() -> Iterator[set[str]]:
    with site() as here:
        yield set(answers.lines(here))


@pytest.mark.parametrize("commit", sorted(path.name for path in offer.OLDER.iterdir()))
def test_responses_keep_their_published_fields(now: set[str], commit: str) -> None:
    before = offer.older(commit, "answers")
    assert len(before) > 1000
    # A field that is null now or was null then has only its name, and fits any type.
    names = {line.rpartition(" ")[0] for line in now} | now
    gone = [line for line in before - now if line not in names and line.rpartition(" ")[0] not in now]
    assert sorted(gone) == []
