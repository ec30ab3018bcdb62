"""Alert titles replace the prefix of an event's text, in the wording of both 0.1.0 and later versions."""

import pytest

from headworks.notifications.message import title_of


@pytest.mark.parametrize(
    ("kind", "text", "title"),
    [
        ("RunFailed", "main/job#1 failed: exited with status 1", "job failed: exited with status 1"),
        ("RunFailed", "main/job#1 ended: exit 1", "job failed: exit 1"),
        ("RunEnded", "main/job#1 finished: exited with status 0", "job succeeded: exited with status 0"),
        ("GaveUp", "main/job failed: timed out", "job will not be restarted: timed out"),
        ("GaveUp", "main/job is failed: exit 1", "job will not be restarted: exit 1"),
    ],
)
def test_the_title_names_the_unit_and_the_outcome(kind: str, text: str, title: str) -> None:
    assert title_of({"kind": kind, "about": "main/job", "text": text}) == title
