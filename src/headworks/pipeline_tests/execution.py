"""Runs one test. Only the stages between its inputs and its expectations take part."""

import heapq
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import NamedTuple

import msgspec

from headworks.config.reading.diagnostics import Location
from headworks.config.reading.suggestions import did_you_mean
from headworks.errors import Error, Refused
from headworks.extras import is_installed
from headworks.foundation.installer import install_command
from headworks.model.alarms.rules import rule_unit
from headworks.model.history.reports import ReportSpec
from headworks.model.stage.graph import reachable
from headworks.model.stage.specs import is_topic, without_topic_options
from headworks.names import short
from headworks.operations.working_copy import WorkingCopy
from headworks.pipeline_tests.cases import STAGE_PREFIX, Case, Entry, Expectation, Input
from headworks.pipeline_tests.differences import differences, entry_of
from headworks.records.captured_changes import change_of
from headworks.stage.offline.runner import OfflineStage, Output, Runner
from headworks.streams.log.record_batch import Record
lazy from headworks.pipeline_tests.report_rows import as_rows, report_result

RESULTS_MAX = 200_000  # of all stages of a test


class Failure(msgspec.Struct, frozen=True):
    """An unmet expectation, such as `expect usage`."""

    subject: str
    diff: list[str]


class Verdict(msgspec.Struct, frozen=True):
    """The outcome of a test."""

    name: str
    location: str
    passed: bool
    failures: list[Failure]
    warnings: list[str]


class _Arrival(NamedTuple):
    time_ms: int
    source: Input
    record: Record


class Execution:
    """Raises Refused if the test does not fit the configuration."""

    def __init__(self, case: Case, copy: WorkingCopy, home: str) -> None:
        self._case = case
        self._copy = copy
        self._home = home
        self._specs = copy.stages
        self._readers = {source.name: self._readers_of(source) for source in case.inputs}
        self._stages = {name: self._stage(name) for name in self._participants()}
        self._outputs = list[Output]()
        self._result_count = 0

    def _participants(self) -> list[str]:
        reached = reachable(self._specs, (name for names in self._readers.values() for name in names))
        checked = set[str]()
        for expectation in self._case.expectations:
            writers = set(self._writers_of(expectation)).intersection(reached)
            is_fed = expectation.section == "reports" and self._report(expectation).topic in self._readers
            if not (writers or is_fed):
                raise _misfit(expectation.location, f"no input of the test leads to `{expectation.name}`")
            checked |= writers
        tables = {table for spec in self._specs.values() for table in spec.lookups}
        for table in self._case.lookups.keys() - tables:
            raise _misfit(self._case.location, f"no stage has the lookup `{table}`", did_you_mean(table, tables))
        return [name for name in reached if checked.intersection(reachable(self._specs, [name]))]

    def _readers_of(self, source: Input) -> list[str]:
        if source.name.startswith(STAGE_PREFIX):
            return [self._stage_named(source.name, source.location)]
        readers = [name for name, spec in self._specs.items() if spec.source == source.name]
        if readers or any(report.topic == source.name for report in self._copy.platform.reports):
            return readers
        hint = self._topic_hint(source.name, [spec.source for spec in self._specs.values() if is_topic(spec.source)])
        raise _misfit(source.location, f"no stage or rule reads the topic `{source.name}`", hint)

    def _writers_of(self, expectation: Expectation) -> list[str]:
        section, name, location, _ = expectation
        if section == "alarms":
            rules = {unit: spec.rule.name for unit, spec in self._specs.items() if spec.rule}
            for unit in filter(rules.__contains__, map(rule_unit, (f"{self._copy.app}/{name}", name))):
                return [unit]
            raise _misfit(location, f"there is no rule `{name}`", did_you_mean(name, rules.values(), "rules"))
        if section == "reports":
            return [
                stage for stage, spec in self._specs.items() if self._report(expectation).topic in spec.target_topics
            ]
        if section == "dead_letters" or name.startswith(STAGE_PREFIX):
            return [self._stage_named(name, location)]
        if writers := [stage for stage, spec in self._specs.items() if name in spec.target_topics]:
            return writers
        hint = self._topic_hint(name, [topic for spec in self._specs.values() for topic in spec.target_topics])
        raise _misfit(location, f"no stage writes to the topic `{name}`", hint)

    def _report(self, expectation: Expectation) -> ReportSpec:
        reports = {report.name: report for report in self._copy.platform.reports}
        if (name := expectation.name) not in reports:
            raise _misfit(expectation.location, f"there is no report `{name}`", did_you_mean(name, reports, "reports"))
        if not is_installed("query"):
            raise _misfit(expectation.location, "the extra `reports` is not installed", install_command("reports"))
        return reports[name]

    def _topic_hint(self, name: str, topics: Sequence[str]) -> str:
        return did_you_mean(name, [*topics, *(STAGE_PREFIX + short(stage) for stage in self._specs)])

    def _stage_named(self, text: str, location: Location) -> str:
        name = text.removeprefix(STAGE_PREFIX)
        for candidate in (name, f"{self._copy.app}/{name}", f"main/{name}"):
            if candidate in self._specs:
                return candidate
        raise _misfit(location, f"there is no stage `{name}`", did_you_mean(name, map(short, self._specs), "stages"))

    def _stage(self, name: str) -> OfflineStage:
        stage = self._copy.isolated(name, self._home)
        for table, address in stage.spec.lookups.items():
            if table not in self._case.lookups and not address.startswith("csv:"):
                hint = f"add `lookups: {{{table}: [{{COLUMN: VALUE}}]}}`; tests connect to no database or broker"
                raise _misfit(self._case.location, f"{short(name)} needs the rows of its lookup `{table}`", hint)
        rows = {table: rows for table, rows in self._case.lookups.items() if table in stage.spec.lookups}
        return stage._replace(lookup_rows=rows)

    def run(self) -> dict[str, str]:
        """Process the input, and return the warnings by stage."""
        has_changes = any(change_of(record) for source in self._case.inputs for record in source.records)
        runner = Runner(
            self._stages.values(),
            self._collect,
            topics=self._copy.platform.topics,
            home=self._home,
            has_changes=has_changes,
        )
        with closing(runner):
            runner.advance(self._case.start_ms)
            for arrival in heapq.merge(*map(_arrivals, self._case.inputs), key=lambda arrival: arrival.time_ms):
                runner.advance(arrival.time_ms)
                for name in self._readers[arrival.source.name]:
                    runner.feed(name, [arrival.record])
            runner.advance(self._case.until_ms)
            runner.finish()
            return runner.warnings

    def _collect(self, output: Output) -> None:
        self._result_count += len(output.records)
        if self._result_count > RESULTS_MAX:
            raise Refused(f"the stages produced more than {RESULTS_MAX:,} records")
        self._outputs.append(output)

    def actual(self, expectation: Expectation) -> list[Entry]:
        """The entries that `run` has produced. The results of a stage are those for its first target."""
        writers = self._writers_of(expectation)
        entries = list[Entry]()
        for output in (output for output in self._outputs if output.stage in writers):
            if expectation.section == "dead_letters":
                entries += [entry_of(record) | {"reason": reason} for record, reason in output.rejected]
            elif expectation.section == "alarms":
                transitions = (entry_of(record)["value"] for record in output.records)
                entries += [{key: value[key] for key in ("subject", "state", "text")} for value in transitions]
            elif expectation.name.startswith(STAGE_PREFIX):
                if self._stages[output.stage].spec.targets[0] in output.targets:
                    entries += map(entry_of, output.records)
            elif expectation.name in map(without_topic_options, output.targets):
                entries += map(entry_of, output.records)
        return entries

    def _differences(self, expectation: Expectation, warnings: list[str]) -> list[str]:
        if expectation.section != "reports":
            return differences(expectation.entries, self.actual(expectation))
        report = self._report(expectation)
        records = [record for source in self._case.inputs if source.name == report.topic for record in source.records]
        for output in self._outputs:
            records += output.records if report.topic in map(without_topic_options, output.targets) else ()
        result = report_result(self._copy.platform, report, records, self._case.until_ms)
        warnings += (f"{report.name}: {warning}" for warning in result.warnings)
        return differences(*as_rows(expectation.entries, result.cells))

    def verdict(self) -> Verdict:
        """Run the test. Dead letters fail it unless they are expected."""
        case = self._case
        listed = {self._writers_of(item)[0] for item in case.expectations if item.section == "dead_letters"}
        implied = [Expectation("dead_letters", name, case.location, []) for name in self._stages if name not in listed]
        try:
            warnings = [f"{short(stage)}: {warning}" for stage, warning in self.run().items()]
            failures = [
                Failure(f"{expectation.section} {short(expectation.name)}", diff)
                for expectation in (*case.expectations, *implied)
                if (diff := self._differences(expectation, warnings))
            ]
        except Error as error:
            return Verdict(case.name, str(case.location), False, [Failure("error", str(error).splitlines())], [])
        return Verdict(case.name, str(case.location), not failures, failures, warnings)


def _arrivals(source: Input) -> Iterator[_Arrival]:
    """A record that is older than its predecessor arrives late, directly after it."""
    time_ms = 0
    for record in source.records:
        time_ms = max(time_ms, record.timestamp_ms)
        yield _Arrival(time_ms, source, record)


def _misfit(location: Location, problem: str, hint: str = "") -> Refused:
    return Refused(f"cannot run the test at {location}: {problem}", hint=hint)
