"""The newest counts of a rule win, in whichever order its own and its shared reports arrive."""

from itertools import permutations

from headworks.model.alarms.rules import RuleProgress
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import TargetState
from headworks.system.alarms.rule_progress import SharedProgress


def own_report(received, evaluated_s):
    return TargetState("alerts.hot", delivered=received, counts=RecordCounts(received), evaluated_s=evaluated_s)


def test_a_resent_report_does_not_replace_a_newer_one():
    reports = [RuleProgress("token", 10.0 * n, RecordCounts(received=100 * n, dead=n)) for n in (1, 2, 3)]
    for order in permutations(reports):
        shared = SharedProgress()
        for report in order:
            shared.record("hot#1", report)
        merged = shared.merged("hot#1", own_report(50, 5.0))
        assert (merged.counts, merged.delivered, merged.evaluated_s) == (reports[-1].counts, 297, 30.0)
        assert shared.merged("hot#1", own_report(400, 40.0)) == own_report(400, 40.0)


def test_a_new_run_starts_with_its_own_counts():
    shared = SharedProgress()
    shared.record("hot#1", RuleProgress("token", 10.0, RecordCounts(received=100)))
    assert shared.merged("hot#2", own_report(1, 1.0)) == own_report(1, 1.0)
    shared.keep_only({"hot#2"})
    assert shared.merged("hot#1", own_report(1, 1.0)) == own_report(1, 1.0)
