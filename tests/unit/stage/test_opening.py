"""The stages of a worker open a few at a time."""

import threading
from contextlib import ExitStack

import pytest

from headworks.stage import opening
from headworks.stage.opening import OPENING_MAX, opening_slot
from support.waiting import TIMEOUT_S


def test_a_further_stage_opens_when_another_has_finished(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(opening, "WAIT_S_MAX", 10 * TIMEOUT_S)
    opened = threading.Event()

    def open_stage() -> None:
        with opening_slot():
            opened.set()

    with ExitStack() as others:
        for _ in range(OPENING_MAX):
            others.enter_context(opening_slot())
        threading.Thread(target=open_stage, daemon=True).start()
        assert not opened.wait(0.1)
    assert opened.wait(TIMEOUT_S)


def test_blocked_stages_only_delay_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(opening, "WAIT_S_MAX", 0.01)
    monkeypatch.setattr(opening, "_slots", slots := threading.Semaphore(0))
    with opening_slot():
        pass
    assert not slots.acquire(blocking=False), "the stage has released a slot that it never had"
