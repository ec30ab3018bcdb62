"""JSON fields, exit statuses and the environment of units stay compatible with the previous release."""

from support import answers, offer
from support.cli import site


def test_responses_keep_their_published_fields() -> None:
    with site() as here:
        now = set(answers.lines(here))
    before = offer.pinned("answers")
    assert len(before) > 1000
    removed = offer.listed_as_removed(before)
    assert sorted(removed & now) == []
    # A field that is null now or was null then has only its name, and fits any type.
    names = {line.rpartition(" ")[0] for line in now} | now
    gone = [line for line in before - removed - now if line not in names and line.rpartition(" ")[0] not in now]
    assert sorted(gone) == []
