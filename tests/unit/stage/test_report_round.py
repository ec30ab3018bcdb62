"""The stages of a process share the thread that reports, but not their faults."""

import threading
from contextvars import copy_context

import pytest

from headworks.model.stage.reports import StageReport
from headworks.stage import report_round
from headworks.stage.report_round import ReportRound
from headworks.unit.calls import run_variables, variable
from support.platform import running_in_process
from support.waiting import TIMEOUT_S, wait_for


class Stage:
    """`assemble` returns its report."""

    has_requests = False

    def __init__(self, assemble=lambda: None, *, is_idle=False):
        self.is_idle = is_idle
        self.rounds = 0
        self.separate_tokens = []
        self._assemble = assemble

    def collect(self):
        self.rounds += 1
        return self._assemble()

    def send_separately(self):
        self.separate_tokens.append(variable("HEADWORKS_TOKEN"))


@pytest.fixture
def reports(monkeypatch):
    monkeypatch.setattr(report_round, "REPORT_S", 0.02)
    monkeypatch.setattr(report_round, "HUNG_S", 0.1)
    monkeypatch.setattr(report_round, "IDLE_S_MAX", 3600.0)
    return ReportRound()


def test_only_the_stage_that_blocks_the_round_misses_its_heartbeats(reports):
    released = threading.Event()
    with reports.joined(Stage()) as healthy, reports.joined(Stage(lambda: released.wait() and None)) as hung:
        try:
            wait_for(lambda: not reports.is_reporting(hung))
            assert reports.is_reporting(healthy)
        finally:
            released.set()
        wait_for(lambda: reports.is_reporting(hung))


def test_an_exception_goes_to_the_thread_of_its_stage(reports):
    with reports.joined(Stage(lambda: 1 / 0)) as failing, reports.joined(other := Stage()) as healthy:
        assert failing.attention.wait(TIMEOUT_S) and isinstance(failing.failure, ZeroDivisionError)
        rounds = other.rounds
        wait_for(lambda: other.rounds > rounds)
        assert healthy.failure is None and not healthy.attention.is_set()


def test_an_idle_stage_is_skipped_until_it_is_active(reports):
    with reports.joined(idle := Stage(is_idle=True)) as member:
        with reports.joined(busy := Stage()):
            wait_for(lambda: busy.rounds > 5)
        rounds = busy.rounds
        assert idle.rounds == 1
        member.activate()
        wait_for(lambda: idle.rounds == 2)
        assert busy.rounds == rounds


def test_after_a_rejected_request_each_stage_reports_with_its_own_token(reports):
    def join(token):
        run_variables.set({"HEADWORKS_SOCKET": str(platform.socket), "HEADWORKS_TOKEN": token})
        stage = Stage(lambda: StageReport(token))
        with reports.joined(stage):
            return wait_for(lambda: set(stage.separate_tokens))

    with running_in_process() as platform:
        assert [copy_context().run(join, token) for token in ("first", "second")] == [{"first"}, {"second"}]
