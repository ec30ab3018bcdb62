"""The stage of a topic's rules in this process, with a broker in process. A test takes the steps of its lanes."""

import json
from contextlib import contextmanager

import msgspec

from headworks.host.rule_runs import RuleLaunch
from headworks.model.alarms.rule_reports import RuleReceipt
from headworks.model.alarms.rules import KeysToRetire, RuleSpec
from headworks.model.stage.specs import StageSpec
from headworks.stage import assemble, delivery
from headworks.stage.alarms import lane, lane_reader, lanes, rule_delivery, starting_values
from headworks.stage.alarms.rule_run import RuleRun
from headworks.streams.log.record_batch import Record
from support.inside import Inside
from support.stages import stages_by_hand

STEPS_MAX = 50


def accept(reports):
    return [RuleReceipt(has_target=True, alarms=KeysToRetire({}))] * len(reports)


def launch_of(name, stage):
    """The token of a rule is its name."""
    variables = {"HEADWORKS_UNIT": f"alert-{name}", "HEADWORKS_TOKEN": name}
    return RuleLaunch(variables | {"HEADWORKS_STAGE": msgspec.json.encode(stage).decode()})


class RulesByHand(lanes.Lanes):
    """A new instance is what the stage has after a kill."""

    def __init__(self, client, post=accept):
        super().__init__(post, lambda: None)
        self.client = client

    def _start_thread(self, _lane):
        """The test takes its steps."""

    def start(self, name, stage):
        run = RuleRun(launch_of(name, stage))
        run.assemble()
        self.add(run)
        return run

    def rule(self, name, when="n > 5", topic="in", **settings):
        return self.start(name, StageSpec(topic, (f"alerts.{name}",), rule=RuleSpec(name, when=when, **settings)))

    def step(self):
        """Each lane takes one step."""
        self.attend()
        for current in self.lanes:
            current.step()

    def step_until(self, is_reached):
        for _ in range(STEPS_MAX):
            self.step()
            if is_reached():
                return
        raise AssertionError(f"not reached in {STEPS_MAX} steps")

    def settle(self, *runs):
        """Step until these rules have caught up, and share a lane."""
        self.step_until(lambda: all(run.delivery.alarms and not run.delivery.alarms.is_starting for run in runs))
        self.step_until(lambda: set(runs) <= set(self.lane_of(runs[0]).runs))

    def stop(self, *runs):
        for run in runs:
            run.stopping.set()
        self.wake()
        self.step_until(lambda: all(run.exit_status is not None for run in runs))

    def lane_of(self, run):
        return next((current for current in self.lanes if run in current.runs), None)

    def send(self, *numbers, key=b"a", partition=0):
        self.client.producer().append("in", [Record(key, json.dumps({"n": n}).encode()) for n in numbers], partition)

    def results(self, name, field="state"):
        batches = self.client.fetch({(f"alerts.{name}", 0): 0})
        return [json.loads(record.value)[field] for batch in batches for record in batch.records]

    def position(self, name, partition=0):
        return self.client.committed(f"main.alert-{name}.to.alerts.{name}")["in", partition].offset


@contextmanager
def broker_for_rules(directory, patch):
    """A client of the broker that all stages use. No step waits, and no turn is slow."""
    patch.setattr("os.fsync", lambda _: None)
    patch.setattr("os.fdatasync", lambda _: None)
    patch.setattr(lane, "WAIT_S_MAX", 0.0)
    patch.setattr(lane, "TURN_S_MAX", 1e6)
    patch.setattr(lanes, "GATHER_S", 0.0)
    with Inside(directory) as inside, inside.cluster(0.0) as client, stages_by_hand("inside", patch):
        patch.setattr(assemble, "connect", lambda *_: inside.cluster(0.0))
        yield client


def without_delays(patch):
    """Let each round check the timers and the topic, and each step retry."""
    for module, names in (
        (delivery, ("BACKOFF_S", "BACKOFF_S_MAX", "MEASURE_INTERVAL_S")),
        (rule_delivery, ("CHECK_S", "CALM_CHECK_S")),
        (lane_reader, ("CHECK_S",)),
        (starting_values, ("RETRY_S",)),
    ):
        for name in names:
            patch.setattr(module, name, 0.0)
    patch.setattr(rule_delivery, "TIME_FRACTION", float("inf"))
    patch.setattr("headworks.stage.alarms.alert_rule.LISTED_S_MIN", 0.0)
