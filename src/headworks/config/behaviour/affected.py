"""Finds the subjects that a change of behaviour may affect. Pure.

A subject is the full name of a unit, `TOPIC` with a topic's name, or `PLATFORM`. Many changes also depend on the
records, which are not examined. If in doubt, a predicate is true.
"""

import re
from collections.abc import Callable, Collection, Iterator
from pathlib import PurePath

from headworks.config.secrets import referenced_secrets
from headworks.connector_api.declaration import Connector
from headworks.connector_api.registry import SOURCES, TARGETS, connector_by_prefix, parse_address
from headworks.model.offsite import RECIPE
from headworks.model.releases.releases import OF_FILES
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.graph import capture_before
from headworks.model.stage.specs import is_topic
from headworks.records.sql.text import tokens_of

TOPIC = "topic "
PLATFORM = "the platform"
_COMPARISON = re.compile(r"[-<>=!]*[<>=]|between|in|is|like|case")
Selector = Callable[[PlatformSpec], list[str]]


def platform_if(is_affected: Callable[[PlatformSpec], object]) -> Selector:
    """Select the platform as a whole if a predicate is true."""
    return lambda platform: [PLATFORM] if is_affected(platform) else []


def units(is_affected: Callable[[UnitSpec], object]) -> Selector:
    """Select the units for which a predicate is true."""
    return lambda platform: [name for name, unit in platform.units.items() if is_affected(unit)]


def _ends(unit: UnitSpec, key: str) -> Iterator[tuple[Connector, Collection[str]]]:
    """The connector and option names of a stage's `from` or `to`. Variables can make an address unparsable."""
    if unit.stage is None:
        return
    table = SOURCES if key == "from" else TARGETS
    for text in (unit.stage.source,) if key == "from" else unit.stage.targets:
        try:
            address = parse_address(text)
        except ValueError:
            options = re.findall(r"(\w+)=", text)
            if connector := connector_by_prefix(table, text):
                yield connector, options
            elif "table" in options:
                yield from ((database, options) for database in filter(_is_table, table.values()))
        else:
            if address.kind in table:
                yield table[address.kind], address.options


def has_end(unit: UnitSpec, key: str, matches: Callable[[Connector], object], *, unless: str = "") -> bool:
    """Whether a stage's `from` or `to` has a matching connector, without the option `unless`."""
    return any(matches(connector) and unless not in options for connector, options in _ends(unit, key))


def uses_default(unit: UnitSpec, key: str, option: str) -> bool:
    """Whether the connector of a stage's `from` or `to` has an option that the address does not set."""
    return has_end(unit, key, lambda connector: option in connector.options, unless=option)


def reads_text_without_encoding(unit: UnitSpec) -> bool:
    """Whether a stage reads lines, or a CSV lookup, and states no `encoding`."""
    lookups = unit.stage.lookups.values() if unit.stage else ()
    if any(text.startswith("csv:") and "encoding=" not in text for text in lookups):
        return True
    return uses_default(unit, "from", "encoding") and not reads_devices(unit)


def has_live_source(unit: UnitSpec) -> bool:
    """Whether the source of a stage cannot be replayed. Its only target is then a topic."""
    return has_end(unit, "from", lambda source: not source.replayable)


def has_app_with_live_source(platform: PlatformSpec) -> bool:
    """Whether a stage outside platform.yaml has a live source."""
    return any(unit.app != OF_FILES and has_live_source(unit) for unit in platform.units.values())


def has_app_with_stage(platform: PlatformSpec) -> bool:
    """Whether a stage outside platform.yaml processes records."""
    return any(unit.app != OF_FILES and unit.stage and not unit.stage.rule for unit in platform.units.values())


def has_smoke_tests(unit: UnitSpec) -> bool:
    """Whether a release must pass tests of this unit."""
    return unit.upgrade is not None and bool(unit.upgrade.smoke)


def reports_increase(platform: PlatformSpec) -> bool:
    """Whether a report reads a counter."""
    return any(measure.kind == "increase" for report in platform.reports for measure in report.measures)


def has_expiring_archive(unit: UnitSpec) -> bool:
    """Whether a stage deletes old Parquet files."""
    return any(target.archive and "retention" in options for target, options in _ends(unit, "to"))


def has_app_with_secrets(platform: PlatformSpec) -> bool:
    """Whether a unit outside platform.yaml uses a secret."""
    return any(unit.app != OF_FILES and referenced_secrets(unit) for unit in platform.units.values())


def has_label_in_stage(unit: UnitSpec) -> bool:
    """Whether the query or an address of a stage has a label of the node."""
    stage = unit.stage
    return stage is not None and "${label:" in " ".join((stage.sql, *stage.addresses, *stage.lookups.values()))


def reads_devices(unit: UnitSpec) -> bool:
    """Whether a stage polls or subscribes to a known set of devices."""
    return has_end(unit, "from", lambda source: source.hosts or source.tags)


def learns_intervals(unit: UnitSpec) -> bool:
    """Whether a stage can notice a failed device only by its silence."""
    return has_live_source(unit) and not reads_devices(unit)


def _is_table(connector: Connector) -> bool:
    return connector.scheme.is_database


def _has_columns(connector: Connector) -> bool:
    return connector.scheme.is_database or bool(connector.archive)


def query_matches(unit: UnitSpec, pattern: str) -> bool:
    """A query in a file or a variable is unknown until the stage starts, so it may match."""
    sql = unit.stage.sql if unit.stage else ""
    return "${" in sql or re.search(pattern, sql, re.IGNORECASE) is not None


def _reads_untyped_records(unit: UnitSpec) -> bool:
    return unit.stage is not None and not unit.stage.fields and not has_end(unit, "from", _is_table)


def stores_untyped_time(unit: UnitSpec) -> bool:
    """Whether a field `time` can reach a table without a declared type."""
    return _reads_untyped_records(unit) and has_end(unit, "to", _is_table)


def reads_bare_numbers(unit: UnitSpec) -> bool:
    """Whether the type of a payload that is not an object matters."""
    return _reads_untyped_records(unit) and (query_matches(unit, r"\bvalue\b") or has_end(unit, "to", _has_columns))


def reads_placeholders(unit: UnitSpec) -> bool:
    """Whether a stage computes with untyped fields, or derives column types from them."""
    computes = query_matches(
        unit, r"[-+/%<>]|\*(?!\s*(from\b|[,)]))|=\s*\d|\b(between|in|sum|avg|total|min|max|round|abs)\b"
    )
    return _reads_untyped_records(unit) and (computes or has_end(unit, "to", _has_columns))


def reads_local_times(unit: UnitSpec) -> bool:
    """Whether a stage parses times in a zone other than UTC."""
    has_time_columns = has_end(unit, "to", lambda target: "epoch" in target.options)
    reads_times = query_matches(unit, r"\bas\s+\W?time\b") or has_time_columns
    return reads_times and unit.env.get("TZ", unit.zone) != "UTC"


def delays_commits(unit: UnitSpec) -> bool:
    """Whether a live source has a target without `every`."""
    can_wait = has_end(unit, "from", lambda source: source.commit_interval_s)
    return can_wait and uses_default(unit, "to", "every")


def may_share_worker(unit: UnitSpec) -> bool:
    """Whether a stage is built in, and does not ask for its own process."""
    return unit.stage is not None and not (unit.own_process or unit.stage.program or unit.stage.plugin)


def topics_with_default_retention(platform: PlatformSpec) -> list[str]:
    """Select the embedded topics without an explicit retention."""
    if platform.engines.get("streams", "embedded") != "embedded":
        return []
    return [TOPIC + name for name, topic in platform.topics.items() if topic.has_default_retention]


def writers_of_refusing_topics(platform: PlatformSpec) -> list[str]:
    """Select the stages that write to a Kafka topic whose schema refuses violations."""
    refusing = {name for name, topic in platform.topics.items() if topic.schema and topic.schema.violation == "refuse"}

    def is_affected(unit: UnitSpec) -> bool:
        return (
            unit.streams != "embedded" and unit.stage is not None and not refusing.isdisjoint(unit.stage.target_topics)
        )

    return units(is_affected)(platform)


def queries(matches: Callable[[str], bool]) -> Selector:
    """Select the stages, rules and topics with a query that matches, or is unknown until a run starts."""

    def select(platform: PlatformSpec) -> list[str]:
        return list(dict.fromkeys(subject for subject, sql in _queries_of(platform) if "${" in sql or matches(sql)))

    return select


def _queries_of(platform: PlatformSpec) -> Iterator[tuple[str, str]]:
    for name, unit in platform.units.items():
        if unit.stage is not None:
            yield name, unit.stage.rule.sql if unit.stage.rule else unit.stage.sql
    for name, topic in platform.topics.items():
        for sql in topic.schema.convert.values() if topic.schema else ():
            yield TOPIC + name, sql


def compares(sql: str) -> bool:
    """Whether a query compares values."""
    return any(_COMPARISON.fullmatch(token.casefold()) for token in tokens_of(sql))


def is_alert_rule(unit: UnitSpec) -> bool:
    """Whether a unit is the stage of an alert rule."""
    return unit.stage is not None and unit.stage.rule is not None and unit.stage.rule.notifies


def has_lists(unit: UnitSpec) -> bool:
    """A stage with `hosts` or `tags`."""
    return unit.stage is not None and bool(unit.stage.devices or unit.stage.tags)


def has_threshold(unit: UnitSpec) -> bool:
    """Whether a unit is the stage of a rule with `when`."""
    return unit.stage is not None and unit.stage.rule is not None and bool(unit.stage.rule.when)


def replicas(is_affected: Callable[[UnitSpec], object] = bool) -> Selector:
    """Select the stages that upsert captured rows, and for which a predicate is true."""

    def select(platform: PlatformSpec) -> list[str]:
        stages = {name: unit.stage for name, unit in platform.units.items() if unit.stage is not None}
        return [
            name
            for name, unit in platform.units.items()
            if any("upsert" in options for _, options in _ends(unit, "to"))
            and capture_before(stages, name)
            and is_affected(unit)
        ]

    return select


def deletes_filtered_rows(unit: UnitSpec) -> bool:
    """Whether a stage has a filter, and a table without the option `truncate`."""
    return query_matches(unit, r"\b(where|join)\b") and has_end(unit, "to", _is_table, unless="truncate")


def reads_device_times(unit: UnitSpec) -> bool:
    """Whether the timestamps of a stage's records come from the clock of a device."""
    if unit.stage is None:
        return False
    is_in_payload = "time" in dict(unit.stage.fields) or unit.stage.payload_format == "influx"
    return is_in_payload or uses_default(unit, "from", "sample")


def archives_topic(unit: UnitSpec) -> bool:
    """Whether a stage writes the records of a topic to Parquet files."""
    reads_topic = unit.stage is not None and is_topic(unit.stage.source)
    return reads_topic and has_end(unit, "to", lambda target: target.archive)


def is_offsite_backup(unit: UnitSpec) -> bool:
    """Whether a unit is the task that `backup:` expands to."""
    return unit.provides is not None and unit.provides.recipe == RECIPE


def runs_old_python(unit: UnitSpec) -> bool:
    """Whether the command names an interpreter that is too old for Headworks itself."""
    return any(PurePath(word).name in ("python3.9", "python3.10") for word in unit.command)


def has_plugin(unit: UnitSpec) -> bool:
    """Whether a stage transforms its records with a plugin."""
    return unit.stage is not None and bool(unit.stage.plugin)


def python_programs(platform: PlatformSpec) -> list[str]:
    """The units that run the user's own code with the interpreter and the packages of Headworks."""
    return [
        name
        for name, unit in platform.units.items()
        if unit.command[:1] == ("python",)
        and not any(word.startswith("headworks.") for word in unit.command)
        and unit.container is None
        and platform.service_of(unit) is None
    ]
