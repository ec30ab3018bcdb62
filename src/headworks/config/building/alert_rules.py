"""Expands each alert rule, and each trigger with a per-key `absent`, into a stage and the topic of its transitions.

Such a stage is supervised, placed, monitored and backed up like any other, but has no process of its own.
Read next: `system/runs/rule_stages.py`, `stage/alarms/`.
"""

import re
from collections.abc import Iterator, Mapping
from functools import cache, partial

from msgspec.structs import replace

from headworks.config.building.declared import Declared
from headworks.config.building.implied_units import ImpliedUnit
from headworks.config.building.timetables import build_windows
from headworks.config.node_values import embed_in_sql, is_node_variable, references
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.variables import VariableError, describe, expand
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode
from headworks.config.schema.alerts import AlertRule
from headworks.config.schema.validate import find_node
from headworks.model.alarms.rules import FIRING, PLACEHOLDER, RuleSpec, rule_unit
from headworks.model.cluster.origin import QUALIFIED_KEY_SQL
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec
from headworks.model.stage.specs import is_topic
from headworks.names import short
from headworks.signals.labels import topic_labels
lazy from headworks.records.sql.latest import LatestCalls
lazy from headworks.records.sql.statements import query_problem

SILENT_S_MIN = 1.0
MESSAGE_CHARS_MAX = 200


def stages_of_rules(file: Declared, rules: Mapping[str, AlertRule]) -> Iterator[ImpliedUnit]:
    """The stages for the valid rules of an app."""
    for name, settings in rules.items():
        path, full_name = ("alerts", "rules", name), short(file.full(name))
        if (conditions := _conditions(file, path, settings)) is None:
            continue
        has_variables = any(map(references, conditions.values()))
        samples = {key: expand(text, lambda _: "1", embed_in_sql) for key, text in conditions.items()}
        when, until = (conditions if has_variables else samples).values()
        rule = RuleSpec(
            full_name, when, until, settings.for_, settings.silent_for or 0.0,
            settings.key, settings.by, settings.forget_after, severity=settings.severity, message=settings.message,
            labels=tuple(settings.labels), has_variables=has_variables,
            calendar=build_windows(file, (*path, "calendar"), settings.calendar),
        )  # fmt: skip
        if problem := next(_problems(settings.model_copy(update=samples)), None):
            key, message, hint = problem
            file.refuse((*path, key) if key else path, message, hint, key=not key)
        else:
            node, location = find_node(file.node, path)[0], file.at(path, key=True)[0]
            yield _stage(rule, location, find_node(node, ("topic",))[0], node, settings.late)


def _conditions(file: Declared, path: tuple[str, ...], rule: AlertRule) -> dict[str, str] | None:
    """`when` and `until` with their constants substituted, or None after an error."""
    errors = len(file.context.report.errors)
    conditions = {"when": file.text(rule.when, *path, "when"), "until": file.text(rule.until, *path, "until")}
    for key, text in conditions.items() if len(file.context.report.errors) == errors else ():
        try:
            if other := next((ref for ref in references(text) if not is_node_variable(ref)), None):
                hint = "use a variable with a constant value, `${node}` or `${label:NAME}`"
                raise VariableError(f"{describe(other)} is known only when a run starts", hint)
            expand(text, lambda _: "1", embed_in_sql)
        except VariableError as error:
            file.refuse((*path, key), error.message, error.hint)
    return conditions if len(file.context.report.errors) == errors else None


def with_topic_devices(platform: PlatformSpec) -> PlatformSpec:
    """Give each rule the columns of the device lists that it selects by, and its subject in a `per_node` topic."""
    units = dict(platform.units)
    labels_of = cache(partial(topic_labels, platform.units.values(), platform.topics.values()))
    has_per_node = any(topic.per_node for topic in platform.topics.values())
    for name, unit in platform.units.items():
        if (stage := unit.stage) is None or (rule := stage.rule) is None:
            continue
        if rule.labels:
            rule = replace(rule, listed_labels=labels_of(stage.source).packed_for(rule.labels))
        if has_per_node and not rule.by and labels_of(stage.source).per_node:
            rule = replace(rule, by=QUALIFIED_KEY_SQL)
        if rule != stage.rule:
            units[name] = replace(unit, stage=replace(stage, rule=rule))
    return replace(platform, units=units)


def _problems(rule: AlertRule) -> Iterator[tuple[str, str, str]]:
    """The offending key, a message and a hint."""
    if not is_topic(rule.topic):
        yield "topic", "a rule reads a topic of the platform", "copy other sources to a topic with a stage"
    if bool(rule.when) == (rule.silent_for is not None):
        yield "", "a rule needs either `when` or `silent_for`", "for example `when: celsius > 90`"
    if rule.silent_for is not None:
        if rule.until or rule.for_:
            yield "until" if rule.until else "for", "`for` and `until` require `when`", "remove it"
        if rule.silent_for < SILENT_S_MIN:
            yield "silent_for", f"`silent_for` must be at least {SILENT_S_MIN:g}s", ""
    if 0 < rule.forget_after <= (rule.silent_for or rule.for_):
        yield "forget_after", "a key would be forgotten before its alert", "use a longer duration, such as `30d`"
    if len(rule.message) > MESSAGE_CHARS_MAX:
        yield "message", f"the message is longer than {MESSAGE_CHARS_MAX} characters", ""
    if re.search("[{}]", re.sub(PLACEHOLDER, "", rule.message)):
        yield "message", "invalid placeholder", "write `{key}`, `{celsius}` or `{celsius:.1f}`"
    if not rule.when and any(name != "key" for name, _ in re.findall(PLACEHOLDER, rule.message)):
        yield "message", "a silent device has no record to take fields from", "use only `{key}`"
    yield from _expression_problems(rule)


def _expression_problems(rule: AlertRule) -> Iterator[tuple[str, str, str]]:
    latest = LatestCalls()
    for key, written in (("when", rule.when), ("until", rule.until), ("by", rule.by)):
        expression = written if key == "by" else latest.replaced(written, lambda _: "null")
        if latest.problem:
            yield key, f"invalid SQL expression: {latest.problem}", ""
        queries = (f"select 1 from records where {expression}", RuleSpec("", when=expression).sql)
        for problem in filter(None, map(query_problem, queries)) if expression else ():
            yield key, *_sql_problem(expression, problem[0])
    if "late" in rule.model_fields_set and not (latest.calls and rule.late):
        yield "late", "`late` requires `latest` in `when` or `until`, and must be positive", "remove it"


def _sql_problem(expression: str, error: str) -> tuple[str, str]:
    """A name with dots, such as `Filler.Celsius`, is more often the key of a variable than a nested field."""
    unknown = re.match(r"no such column: (\w+(?:\.\w+)+)", error)
    if not unknown or unknown[1].partition(".")[0].lower() in ("previous", "last_output"):
        return f"invalid SQL expression: {error}", "use the fields of one record, as in `celsius > 90`"
    name = unknown[1]
    device, _, field = name.rpartition(".")
    hint = f"if {name} is a key, as for OPC UA, write `key: {name}` and `{expression.replace(name, 'value')}`"
    hint += f"\nif {device} is the key, write `key: {device}` and `{expression.replace(name, field)}`"
    hint += f"\nif {field} is a nested field, write `{expression.replace(name, _nested(name))}`"
    return f"invalid SQL expression: no such column: {name}", hint


def _nested(name: str) -> str:
    root, *steps = name.split(".")
    return " ->> ".join([root, *(f"'{step}'" for step in steps)])


def per_key_trigger(task: Declared) -> Data:
    """The trigger that replaces one with a per-key `absent`."""
    return Data(_topic_name(short(task.full_name)), where=f'value.state == "{FIRING}"')


def stages_of_triggers(task: Declared) -> Iterator[ImpliedUnit]:
    """The stage that watches the keys for a task."""
    triggers = enumerate(task.settings.trigger or ())
    watched = [(index, item.data) for index, item in triggers if item.data and item.data.per_key and item.data.absent]
    for index, _ in watched[1:]:
        task.refuse(("trigger", index, "data", "per_key"), "a task can have only one trigger with `per_key`")
    for index, data in watched[:1]:
        rule = RuleSpec(
            short(task.full_name), silent_s=data.absent or 0, key=data.key, where=data.where, notifies=False
        )
        location = task.at(("trigger", index, "data", "topic"))[0]
        yield _stage(rule, task.location, ScalarNode(location, data.topic, data.topic), task.node)


def _stage(rule: RuleSpec, location: Location, source: Node, owner: Node, late_s: float = 0.0) -> ImpliedUnit:
    def with_rule(unit: UnitSpec) -> UnitSpec:
        return replace(unit, stage=unit.stage and replace(unit.stage, rule=rule, late_s=late_s))

    topic = TopicSpec(_topic_name(rule.name), origin=f"{location.file}:{location.line}")
    settings = owner.only({"node"}) if isinstance(owner, MappingNode) else MappingNode(location)
    settings.put("from", location, source)
    settings.put("to", location, ScalarNode(location, topic.name, topic.name))
    return ImpliedUnit("stages", rule_unit(rule.name).partition("/")[2], location, settings, with_rule, topic)


def _topic_name(rule: str) -> str:
    return f"alerts.{rule.replace('/', '.')}"
