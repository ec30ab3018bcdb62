"""How often the live view polls the platform."""

import time
from typing import Any

from headworks.cli.top.changes import News, ThreadFailed, start_thread
from headworks.cli.top.feed import PeriodicQuery
from headworks.cli.top.inbox import Inbox
from support.waiting import wait_for


def test_the_feed_polls_periodically_and_soon_after_a_change() -> None:
    question = PeriodicQuery(dict, 100.0)
    question.answer()
    asked_at = time.monotonic()
    assert asked_at + 99 < question.due_at <= asked_at + 100
    question.hurry()
    assert question.due_at <= asked_at + 1.0, "it rests a second"


def test_a_change_during_a_request_is_not_missed() -> None:
    def ask() -> dict[str, Any]:
        question.hurry()  # by another thread
        return {}

    question = PeriodicQuery(ask, 100.0)
    question.answer()
    assert question.due_at < time.monotonic() + 2.0


def test_slow_requests_are_polled_less_often() -> None:
    question = PeriodicQuery(lambda: time.sleep(0.1) or {}, 0.0, depends_on_units=True)
    asked_at = time.monotonic()
    question.answer()
    question.hurry()
    assert question.due_at > asked_at + 1.5, "it takes a twentieth of the time at most"


def test_an_exception_in_the_background_reaches_the_loop() -> None:
    inbox = Inbox[News]()

    def work() -> None:
        raise RuntimeError("broken")

    start_thread(inbox, work)
    (news,) = wait_for(inbox.take, "the exception")
    assert isinstance(news, ThreadFailed) and str(news.error) == "broken"
