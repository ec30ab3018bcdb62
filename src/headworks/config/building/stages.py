"""Builds the spec of a stage, and validates its addresses and SQL.

Read next: `headworks/connectors/` for addresses, `headworks/stage/` for the runtime.
"""

import json
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.config.building.credentials import admitted, check_literal_password
from headworks.config.building.declared import Declared
from headworks.config.building.device_lists import build_device_interval, build_lists, build_units
from headworks.config.building.similar_stages import suggest_device_lists
from headworks.config.building.stage_tables import (
    build_lookups,
    check_lookup_topics,
    check_state,
    check_state_per_node,
    with_late_default,
)
from headworks.config.building.writable import build_writable
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.text_files import read_text
from headworks.config.reading.variables import VariableError, expand
from headworks.config.schema.stages import Stage
from headworks.connector_api.declaration import COMMIT_INTERVAL_S, unresolved_options
from headworks.connector_api.fields import check_fields
from headworks.connector_api.plaintext import admit_stage_address
from headworks.connector_api.registry import (
    SOURCES,
    TARGETS,
    connector_by_prefix,
    parse_address,
    parse_with_placeholders,
)
from headworks.errors import Error
from headworks.foundation.durations import duration_text
from headworks.model.limits import ARGUMENT_BYTES_MAX, NAME
from headworks.model.specs import TopicSpec, UnitSpec
from headworks.model.stage.graph import filtered_replicas
from headworks.model.stage.specs import (
    FORMAT_FIELD,
    SHARED,
    StageSpec,
    StateSpec,
    calls_latest,
    group_of,
    is_topic,
    without_topic_options,
)
from headworks.records.sql.text import groups_by_key
lazy from headworks.records.sql.statements import stage_query_problem

PROGRAM = ("python", "-m", "headworks.stage")  # `python` is replaced with Headworks' interpreter at each start
WINDOW_S_MIN = 0.1
SQL_CHARS_MAX = 100_000


def build_stage(declared: Declared) -> StageSpec | None:
    """Build the stage spec; None for other units."""
    settings = declared.settings
    if not isinstance(settings, Stage):
        return None
    for key, value in (("from", settings.from_), ("to", settings.to)):
        if not value and key not in declared.wrong:
            hint = f"add one, such as `{key}: plc.{'raw' if key == 'from' else 'good'}`"
            declared.context.report.add(
                declared.location, f"the stage `{declared.name}` has no `{key}`", hint, width=len(declared.name)
            )
    if settings.sql is not None and settings.command is not None:
        declared.refuse(("command",), "`sql` and `command` are mutually exclusive", "use two stages", key=True)
    elif settings.plugin is not None and (
        other := "sql" if settings.sql is not None else settings.command and "command"
    ):
        declared.refuse(("plugin",), f"`{other}` and `plugin` are mutually exclusive", "use two stages", key=True)
    if settings.options and not settings.plugin:
        declared.refuse(("options",), "`options` requires `plugin`", "add `plugin: NAME`", key=True)
    source = without_topic_options(_address(declared, settings.from_, "from")) if settings.from_ else ""
    targets = tuple(_address(declared, text, "to", index) for index, text in enumerate(settings.to))
    _check_distinct(declared, source, targets)
    _check_instances(declared, settings, source, targets)
    _check_live_source(declared, settings, source, targets)
    _check_transactions(declared, settings, source, targets)
    lookups = build_lookups(declared, settings)
    sql = _sql(declared, settings, lookups)
    stage = StageSpec(
        source=source,
        targets=targets,
        sql="" if settings.bypass else sql,
        program=declared.words(settings.command, "command") if settings.command and not settings.bypass else (),
        start=settings.start,
        is_start_explicit="start" in settings.model_fields_set and settings.start == "oldest",
        window_s=_window(declared, settings, sql),
        late_s=settings.late,
        upstream_timeout_s=settings.upstream_timeout,
        instances=settings.instances or 1,
        formerly=settings.formerly or "",
        plugin="" if settings.bypass else settings.plugin or "",
        options={name: declared.text(text, "options", name, secrets=True) for name, text in settings.options.items()},
        lookups={} if settings.bypass else lookups,
        state=StateSpec(settings.state.expire, settings.state.max_size, settings.state.late)
        if settings.state
        else None,
        raw=declared.text(settings.raw, "raw") if settings.raw else "",
    )
    stage = _with_fields(declared, settings, stage)
    if (
        sum(len(name) + len(text) + 8 for name, text in stage.fields) + len(stage.tags + stage.devices)
        > ARGUMENT_BYTES_MAX
    ):
        declared.refuse(("fields",), "the fields are larger than 128 KiB", "move them to `tags`", key=True)
    if (sql or stage.state) and (text := _with_files(sql)) is not None:
        check_state(declared, stage, text)
        stage = with_late_default(stage, settings.state, text)
    return stage


def _with_fields(declared: Declared, settings: Stage, stage: StageSpec) -> StageSpec:
    """Add `fields` and the device lists, and validate them in the syntax of the source."""
    try:
        address = parse_with_placeholders(stage.source)
        check = SOURCES[address.kind].check_fields
    except ValueError, KeyError:
        return stage
    if check and settings.format:
        declared.refuse(("format",), f"`{address.kind}:` has no payloads", "remove `format`", key=True)
    elif not check and settings.window and (settings.fields or settings.format):
        key, hint = "fields" if settings.fields else "format", "move it to the stage that writes the source topic"
        declared.refuse((key,), f"a stage with a `window` cannot have `{key}`", hint, key=True)
    fields = {name: declared.text(text, "fields", name) for name, text in settings.fields.items()}
    lists = build_lists(declared, settings, stage.source, address, fields)
    is_complete = lists.is_valid and "fields" not in declared.wrong
    definitions = {**fields, **lists.fields}
    problems = list((check or check_fields)(address, definitions)) if is_complete else []
    is_valid = is_complete and all(problem.is_warning for problem in problems)
    for name, message, hint, is_warning in problems:
        report = declared.warn if is_warning else declared.refuse
        if name not in lists.fields:
            report(("fields", name) if name else ("from",), message, hint)
    return msgspec.structs.replace(
        stage,
        fields=(*fields.items(), *([(FORMAT_FIELD, settings.format)] if settings.format else [])),
        devices=lists.devices,
        tags=lists.tags,
        node_lists=lists.by_node,
        dated_rows=lists.dated_rows,
        units=build_units(declared, settings, address),
        device_interval_s=build_device_interval(declared, settings, address),
        writable=build_writable(declared, settings, address, definitions if is_valid else None),
    )


def _check_distinct(declared: Declared, source: str, targets: Sequence[str]) -> None:
    """Reject loops and duplicate targets."""
    names = list(map(without_topic_options, targets))
    if source and source.removeprefix(f"{SHARED}:") in (name.removeprefix(f"{SHARED}:") for name in names):
        declared.refuse(
            ("to",),
            f"`{source}` is both source and target, which would cause an endless loop",
            "choose a different target",
        )
    if len(set(map(_destination, names))) < len(names):
        connectors = (connector_by_prefix(TARGETS, name) for name in names)
        hints = [connector.duplicate_hint for connector in connectors if connector and connector.duplicate_hint]
        hint = hints[0] if len(hints) > 1 else "list each target once"
        declared.refuse(("to",), "duplicate target", hint)
    elif duplicate := next((name for name in names if f"{SHARED}:{name}" in names), None):
        message = f"`{duplicate}` and `{SHARED}:{duplicate}` are the same topic unless the node has its own topics"
        declared.warn(("to",), message, "use different names to avoid writing each record twice")


def _destination(target: str) -> tuple[str, ...]:
    """Equal for addresses that differ only in their options."""
    try:
        return parse_address(target)[:3]
    except ValueError:
        return (target,)


def _check_instances(declared: Declared, settings: Stage, source: str, targets: Sequence[str]) -> None:
    """Reject `instances` if a connector cannot be shared between processes."""
    with suppress(ValueError):
        connectors = [
            *(TARGETS.get(parse_with_placeholders(target).kind) for target in targets),
            SOURCES.get(parse_with_placeholders(source).kind),
        ]
        reasons = [connector.single_instance for connector in connectors if connector and connector.single_instance]
        if (settings.instances or 1) > 1 and reasons:
            declared.refuse(("instances",), reasons[0], "remove `instances`", key=True)


def _check_live_source(declared: Declared, settings: Stage, source: str, targets: Sequence[str]) -> None:
    """Targets and instances each read the source separately, and a window rereads it after a crash."""
    with suppress(ValueError, KeyError):
        connector = SOURCES[parse_with_placeholders(source).kind]
        if connector.replayable:
            return
        if connector.check_listen is not None and not declared.context.report.is_registered:
            sockets = [declared.text(text, "listen", name) for name, text in settings.listen.items()]
            if problem := connector.check_listen(
                parse_with_placeholders(source), sockets, is_published=bool(settings.publish or settings.proxy)
            ):
                declared.refuse(("from",), problem.message, problem.hint)
        reason = f"`{connector.scheme.name}:` cannot be replayed"
        hint = "write to one topic, and add a second stage that reads it"
        if len(targets) > 1 or any(not parse_with_placeholders(target).is_platform_topic for target in targets):
            declared.refuse(("to",), f"{reason}, so the target must be a single topic of the platform", hint)
        elif not connector.commit_interval_s and any(
            "every" in parse_with_placeholders(target).options for target in targets
        ):
            message = f"`{connector.scheme.name}:` responds after the commit, so the target cannot have `every`"
            declared.refuse(("to",), message, "remove `every`")
        for key, is_set in (("window", settings.window is not None), ("instances", (settings.instances or 1) > 1)):
            if is_set:
                declared.refuse((key,), f"{reason}, so the stage cannot have `{key}`", hint, key=True)


def _check_transactions(declared: Declared, settings: Stage, source: str, targets: Sequence[str]) -> None:
    """A target without transactions identifies each record by its offset in a topic."""
    with suppress(ValueError, KeyError):
        for index, target in enumerate(map(parse_with_placeholders, targets)):
            if not TARGETS[target.kind].transactional and (
                settings.window or not parse_with_placeholders(source).in_kafka
            ):
                message = f"`{target.kind}:` requires a topic as the source, and no `window`"
                declared.refuse(("to", index), message, "write to a topic, and add a second stage that reads it")


def _window(declared: Declared, settings: Stage, sql: str) -> float:
    """The length of a window in seconds; 0 for none."""
    if settings.window is None:
        if "upstream_timeout" in settings.model_fields_set:
            declared.refuse(("upstream_timeout",), "`upstream_timeout` requires `window`", "remove it", key=True)
        if not calls_latest(_with_files(sql) or sql):
            if settings.late:
                declared.refuse(("late",), "`late` requires `window`", "add a `window:`, such as 1m", key=True)
        elif "late" in settings.model_fields_set and not settings.late:
            declared.refuse(("late",), "with `latest`, `late` must be positive", "remove it, or write `100ms`")
        if re.search(r"(?i)\btime_weighted_avg\s*\(", _with_files(sql) or ""):
            declared.refuse(("sql",), "`time_weighted_avg` requires `window`", "add a `window:`, such as 1m")
        return 0.0
    if settings.sql is None:
        declared.refuse(
            ("window",), "`window` requires `sql`", "add a query that aggregates the records of each window", key=True
        )
    if settings.window < WINDOW_S_MIN:
        declared.refuse(("window",), f"the window must be at least {WINDOW_S_MIN:g}s", "")
    if settings.instances is not None and sql and not groups_by_key(_with_files(sql) or sql):
        hint = "remove `instances`, or use `group by key`, since records with the same key share a partition"
        declared.refuse(("instances",), "each instance would see only part of a window", hint, key=True)
    return 0.0 if settings.bypass else settings.window


def _address(declared: Declared, written: str, *path: str | int) -> str:
    text = declared.text(written, *path, secrets=True)
    check_literal_password(declared, path, text)
    text = admitted(declared, path, text, admit_stage_address)
    try:
        address = parse_with_placeholders(text)
    except ValueError as error:
        declared.refuse(path, str(error))
        return text
    role, table = ("source", SOURCES) if path[0] == "from" else ("target", TARGETS)
    if (connector := table.get(address.kind)) is None:
        declared.refuse(path, f"`{address.kind}:` cannot be a {role}", f"supported {role}s: {', '.join(table)}")
        return text
    if not connector.driver_plugin(address):
        for name in sorted(address.options.keys() - connector.options.keys()):
            declared.warn(path, f"the option `{name}` has no effect on a {role}", "remove it")
    if warning := connector.warn(address):
        declared.warn(path, warning.message, warning.hint)
    if problem := connector.problem(address, unresolved_options(text, address)):
        hint = did_you_mean(*problem.misspelled) if problem.misspelled else problem.hint
        declared.refuse(path, problem.message, hint)
    return text


def _sql(declared: Declared, settings: Stage, lookups: Mapping[str, str]) -> str:
    """Resolve the query and check its syntax. Its columns are checked once all topics are known."""
    if settings.sql is None:
        return ""
    sql = declared.text(settings.sql, "sql")
    if len(sql) > SQL_CHARS_MAX:
        declared.refuse(
            ("sql",), f"the query is longer than {SQL_CHARS_MAX} characters", "split it into several stages"
        )
        return ""
    text = _with_files(sql)
    if text is not None and (problem := stage_query_problem(text, lookups)):
        declared.refuse(("sql",), f"invalid SQL: {problem[0]}", "use SQLite syntax and select from the table `records`")
        return ""
    return sql


def _with_files(sql: str) -> str | None:
    """Expand `${file:…}` in the query now; None if it can be expanded only when a run starts."""
    try:
        return expand(sql, lambda ref: read_text(Path(ref.name), "query") if ref.kind == "file" else None)
    except VariableError, Error:
        return None


def check_stages(units: Iterable[tuple[Declared, UnitSpec]], topics: Mapping[str, TopicSpec]) -> None:
    """Report stages that read an unknown topic, or columns that the topic's schema lacks."""
    declarations = [(declared, spec, spec.stage) for declared, spec in units if spec.stage is not None]
    _check_former_names(declarations)
    suggest_device_lists(declarations)
    stages = [(declared, stage) for declared, _, stage in declarations]
    _check_filtered_replicas(stages)
    _check_raw_topics(stages, topics)
    written = {target for _, stage in stages for target in stage.target_topics}
    for declared, stage in stages:
        check_lookup_topics(declared, stage, topics)
        if not is_topic(stage.source):
            continue
        topic = topics.get(stage.source)
        sql = stage.rule.sql if stage.rule else _with_files(stage.sql) or ""
        if topic is not None and topic.partitions > 1 and calls_latest(sql):
            message = f"`latest` requires a topic with one partition, and `{stage.source}` has {topic.partitions}"
            declared.refuse(("from",), message, "copy the keys that you need to such a topic with a stage")
        if topic is not None and topic.per_node:
            check_state_per_node(declared, stage, sql)
        if topic is None and stage.source not in written:
            example = f"declare it: `topics: {{{stage.source}: {{}}}}`"
            hint = did_you_mean(stage.source, {*topics, *written}, "topics")
            hint = f"{hint}\nif a client or a stage in another file creates it, {example}" if hint else example
            declared.refuse(("from",), f"unknown topic `{stage.source}`", hint)
        elif topic is not None and topic.schema is not None and stage.sql and not (stage.fields or stage.lookups):
            _check_columns(declared, _with_files(stage.sql) or stage.sql, topic.schema.text)


def _check_filtered_replicas(stages: Sequence[tuple[Declared, StageSpec]]) -> None:
    specs = [stage for _, stage in stages]
    stale = filtered_replicas(specs, lambda sql: _with_files(sql) or "")
    for declared, stage in stages:
        if stage in stale:
            message = "rows that stop matching an upstream filter stay in the replica, and a new snapshot empties it"
            declared.warn(("to",), message, "move the filter to this stage, or capture with `tables=`")


def _check_former_names(stages: Sequence[tuple[Declared, UnitSpec, StageSpec]]) -> None:
    """Two stages that store their positions under the same name would lock each other out."""
    taken = Counter(stage.position_name(unit.app, unit.name) for _, unit, stage in stages)
    for declared, unit, stage in stages:
        if stage.formerly and not NAME.fullmatch(stage.formerly):
            declared.refuse(("formerly",), "invalid stage name", "use the stage's original name")
        elif stage.formerly and taken[stage.position_name(unit.app, unit.name)] > 1:
            message = f"another stage also stores its positions under the name `{stage.formerly}`"
            declared.refuse(("formerly",), message, "use this name for only one stage")


def with_wiring(units: Mapping[str, UnitSpec]) -> dict[str, UnitSpec]:
    """The stages that read a topic, each with the wiring of its chain. A rule is in one only if it feeds a stage."""
    readers = {name: (unit, unit.stage) for name, unit in units.items() if unit.stage and is_topic(unit.stage.source)}
    sources = {stage.source for _, stage in readers.values()}
    stages = {
        name: (unit, stage)
        for name, (unit, stage) in readers.items()
        if stage.rule is None or not sources.isdisjoint(stage.target_topics)
    }
    chains = list[tuple[set[str], dict[str, str]]]()  # each with its topics and other targets
    for unit, stage in stages.values():
        targets = [parse_with_placeholders(target) for target in stage.targets]
        endpoints = {stage.source, *(target.label for target in targets)}
        wiring = {group_of(stage.position_name(unit.app, unit.name), target): stage.source for target in targets}
        for other in [chain for chain in chains if chain[0] & endpoints]:
            chains.remove(other)
            endpoints, wiring = endpoints | other[0], wiring | other[1]
        chains.append((endpoints, dict(sorted(wiring.items()))))
    by_source = {source: wiring for _, wiring in chains for source in wiring.values()}
    return {
        name: msgspec.structs.replace(unit, stage=msgspec.structs.replace(stage, wiring=by_source[stage.source]))
        for name, (unit, stage) in stages.items()
    }


def with_commit_interval(units: Mapping[str, UnitSpec], interval_s: float) -> dict[str, UnitSpec]:
    """The stages that the platform's `commit_interval` affects, with its defaults in their targets.

    Live sources get `every`. A longer interval is meant to spare the disk, so their records are also compressed, in
    every local topic that they pass through.
    """
    stages = {name: unit.stage for name, unit in units.items() if unit.stage is not None}
    live = [
        name for name, stage in stages.items() if SOURCES[parse_with_placeholders(stage.source).kind].commit_interval_s
    ]
    affected, is_longer = list(live), interval_s > COMMIT_INTERVAL_S
    for name in affected if is_longer else ():  # the list grows
        topics = set(map(without_topic_options, stages[name].targets))
        readers = [other for other, stage in stages.items() if is_topic(stage.source) and stage.source in topics]
        affected += [other for other in readers if other not in affected]
    changed = {}
    for name in affected:
        targets = stages[name].targets
        if name in live:
            targets = tuple(_with_default(target, "every", duration_text(interval_s)) for target in targets)
        if is_longer:
            targets = tuple(
                _with_default(target, "compression", "gzip") if is_topic(without_topic_options(target)) else target
                for target in targets
            )
        stage = msgspec.structs.replace(stages[name], targets=targets)
        changed[name] = msgspec.structs.replace(units[name], stage=stage)
    return changed


def _with_default(target: str, option: str, value: str) -> str:
    return (
        target
        if option in parse_with_placeholders(target).options
        else f"{target}{'&' if '?' in target else '?'}{option}={value}"
    )


def _check_columns(declared: Declared, sql: str, schema: str) -> None:
    """Check the query's columns, if the schema forbids additional properties."""
    parsed = json.loads(schema)
    if not isinstance(parsed, dict) or parsed.get("additionalProperties") is not False or "properties" not in parsed:
        return
    fields = list(parsed["properties"])
    if (problem := stage_query_problem(sql, (), fields)) and problem[1] is not None:
        hint = did_you_mean(problem[1], fields, "fields") or f"fields: {', '.join(fields)}"
        declared.refuse(("sql",), f"the source records have no field `{problem[1]}`", hint)


def _check_raw_topics(stages: Sequence[tuple[Declared, StageSpec]], topics: Mapping[str, TopicSpec]) -> None:
    """The topic of `raw:` must keep every payload of one source, and nothing else."""
    writers = Counter(topic for _, stage in stages for topic in (stage.raw, *stage.target_topics))
    for declared, stage in stages:
        if not stage.raw:
            continue
        topic = topics.get(stage.raw)
        if not _has_transient_payloads(stage.source):
            message = "`raw` requires a source with payloads that cannot be replayed, such as MQTT or a webhook"
            declared.refuse(("raw",), message, "remove `raw`", key=True)
        elif topic is None:
            hint = f"declare it: `topics: {{{stage.raw}: {{retention: 30d}}}}`"
            declared.refuse(("raw",), f"unknown topic `{stage.raw}`", hint)
        elif topic.compact or topic.schema is not None:
            declared.refuse(("raw",), f"`{stage.raw}` would not keep every payload", "remove its `compact` or `schema`")
        elif writers[stage.raw] > 1:
            declared.refuse(("raw",), f"`{stage.raw}` also receives other records", "use a separate topic")


def _has_transient_payloads(source: str) -> bool:
    try:
        connector = SOURCES[parse_with_placeholders(source).kind]
    except ValueError, KeyError:  # already reported
        return True
    return not (connector.replayable or connector.check_fields)
