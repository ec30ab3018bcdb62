"""The rules of a plant in their real stage, with a real broker, in simulated time. See `Rules` in `live.py`."""

from collections import defaultdict
from contextlib import contextmanager
from math import inf

from headworks.core.alarms.episode_recording import RuleSource
from headworks.stage import delivery
from headworks.stage.alarms import (
    alarm_reports,
    lane,
    lane_reader,
    lanes,
    rule_delivery,
    rule_run,
    rule_source,
    starting_values,
)
from support.plant_model.live import TOPIC
from support.rule_lanes import RulesByHand, accept, broker_for_rules


class StagedRules:
    def __init__(self, platform, client):
        self._platform, self._client = platform, client
        self._stages, self._runs = {}, {}
        self._copied, self._read = 0, defaultdict(int)  # the offsets in the readings, and in the transitions
        self._lanes = RulesByHand(client, self._post)
        client.create_topic(TOPIC, 1, {})

    def _post(self, reports):
        for report in reports:
            source = RuleSource(self._stages[f"main/alert-{report.token}"].rule, TOPIC)
            for violation in report.alarms.violations if report.alarms else ():
                self._platform.episodes.record_violation(source, violation, {}, self._platform.time())
        return accept(reports)

    def restart(self):
        self._lanes, self._runs = RulesByHand(self._client, self._post), {}
        self.apply(self._stages)

    def stop(self):
        self._lanes.stop(*self._runs.values())

    def apply(self, stages):
        """The unchanged rules keep running."""
        changed = [name for name in self._runs if stages.get(name) != self._stages[name]]
        if changed:
            self._lanes.stop(*map(self._runs.pop, changed))
        self._stages = stages
        for name in sorted(stages.keys() - self._runs.keys()):
            self._runs[name] = self._lanes.start(stages[name].rule.name, stages[name])
        self._lanes.attend()
        for opening in self._lanes.lanes:
            if not opening.positions:
                opening.step()

    def run(self, _elapsed_s):
        if records := self._platform.topic.records[self._copied :]:
            self._client.producer().append(TOPIC, records, 0)
            self._copied += len(records)
        self._lanes.step()
        assert not any(run.delivery.progress.problem or run.exit_status for run in self._runs.values())
        return {name: self._transitions(stage.targets[0]) for name, stage in self._stages.items()}

    def _transitions(self, topic):
        records = []
        for batch in self._client.fetch({(topic, 0): self._read[topic]}):
            records += batch.records
            self._read[topic] = batch.following
        return records

    def alarms(self):
        return {name: run.delivery.alarms for name, run in self._runs.items()}


class Clock:
    """Replaces the module `time`."""

    def __init__(self, platform):
        self.monotonic, self.time = platform.monotonic, platform.time

    def thread_time(self):
        return 0.0


@contextmanager
def staged_rules(platform, directory, patch):
    for module in (
        alarm_reports,
        delivery,
        lane,
        lane_reader,
        lanes,
        rule_delivery,
        rule_run,
        rule_source,
        starting_values,
    ):
        patch.setattr(module, "time", Clock(platform))
    for module in (rule_delivery, starting_values):
        patch.setattr(module, "fetch_rule_start", platform.rule_start)
    patch.setattr(rule_delivery, "STEP_S_MAX", inf)  # the plant's steps are longer than those of a lane
    with broker_for_rules(directory, patch) as client:
        yield StagedRules(platform, client)
