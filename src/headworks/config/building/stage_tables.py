"""Validates the tables that a stage's query has besides `records`: its lookups, and the state of each key."""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from headworks.config.building.credentials import check_literal_password
from headworks.config.building.declared import Declared
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.schema.stages import Stage, StageState
from headworks.connector_api.declaration import UNRESOLVED
from headworks.connector_api.lookups import LOOKUPS, parse_lookup
from headworks.model.cluster.origin import NODE_HEADER, QUALIFIED_KEY_SQL
from headworks.model.specs import TopicSpec
from headworks.model.stage.specs import StageSpec, StateSpec
from headworks.records.sql.text import LONE_WINDOW_FUNCTION, has_lone_window_function
lazy from headworks.records.sql.state import LAST_OUTPUT, PREVIOUS
lazy from headworks.records.sql.statements import state_references

_TABLE = re.compile(r"(?!(records|previous|last_output)$|sqlite_)[a-z_][a-z0-9_]{0,63}", re.ASCII)
_BY_KEY = re.compile(r"\bgroup\s+by\b[^;]*\bkey\b|\bselect\s+key\b.*\bgroup\s+by\s+1\b", re.IGNORECASE | re.DOTALL)
_REFERENCE = re.compile(r"\$\{[^}]*\}")


def build_lookups(declared: Declared, settings: Stage) -> dict[str, str]:
    """The address of each valid lookup."""
    if settings.lookup and (settings.sql is None or settings.window):
        hint = "join in one stage, and aggregate its output in another" if settings.window else ""
        declared.refuse(("lookup",), "`lookup` requires `sql` without a `window`", hint, key=True)
    lookups = {}
    for name, written in settings.lookup.items():
        path = ("lookup", name)
        if not _TABLE.fullmatch(name):
            hint = "use lower-case letters, digits and `_`; `records`, `previous` and `last_output` are taken"
            declared.refuse(path, f"`{name}` cannot be the name of a lookup", hint, key=True)
            continue
        lookups[name] = text = declared.text(written, *path, secrets=True)
        check_literal_password(declared, path, text)
        try:
            address = parse_lookup(_REFERENCE.sub(UNRESOLVED, text))
        except ValueError as error:
            declared.refuse(path, str(error))
            continue
        unresolved = [option for option in address.options if f"{option}=${{" in text]
        if problem := LOOKUPS[address.kind].problem(address, unresolved):
            declared.refuse(path, problem.message, problem.hint)
    return lookups


def check_state(declared: Declared, stage: StageSpec, sql: str) -> None:
    """Check the settings of a stage against the state that its query uses."""
    if not stage.window_s and has_lone_window_function(sql):
        declared.warn(("sql",), *LONE_WINDOW_FUNCTION)
    state = state_references(sql, stage.lookups)
    if state.names:
        if state.is_per_key and re.search(r"(?i)\bas\s+\"?key\b", sql):
            message = "the state belongs to the key of the input, not to the `key` that the query selects"
            declared.warn(("sql",), message, "to keep state by a field, set `key` in `fields` or an earlier stage")
        if problem := stage.state_problem(uses_latest=bool(state.latest)):
            declared.refuse(("sql",), problem, "move the query to a stage of its own")
    elif stage.state is not None:
        declared.warn(("state",), "`state` has no effect", "refer to `previous` or `last_output` in `sql`")


def with_late_default(stage: StageSpec, settings: StageState | None, sql: str) -> StageSpec:
    """`skip` protects `previous` and `last_output`. Counters and `latest` have their own rules for late records."""
    if settings is not None and "late" in settings.model_fields_set:
        return stage
    state = state_references(sql, stage.lookups)
    if state.columns_of(PREVIOUS) or state.columns_of(LAST_OUTPUT):
        return replace(stage, state=replace(stage.state or StateSpec(), late=StageState().late))
    return replace(stage, state=stage.state and replace(stage.state, late=StateSpec().late))


def check_state_per_node(declared: Declared, stage: StageSpec, sql: str) -> None:
    """Refuse state or windows by key if the source is a `per_node` topic, whose keys do not identify a device."""
    state = state_references(sql, stage.lookups)
    if state.is_per_key or state.latest:
        message = f"the state of a key would mix the nodes of `{stage.source}`, which is `per_node`"
        hint = f"read the output of a stage with `select {QUALIFIED_KEY_SQL} as key, * from records`"
        declared.refuse(("from",), message, hint)
    elif (
        stage.window_s and _BY_KEY.search(sql) and NODE_HEADER not in sql and not declared.context.report.is_registered
    ):
        message = f"the window of a key would mix the nodes of `{stage.source}`, which is `per_node`"
        declared.refuse(("from",), message, f"select `{QUALIFIED_KEY_SQL} as key`, and group by that expression")


def check_lookup_topics(declared: Declared, stage: StageSpec, topics: Mapping[str, TopicSpec]) -> None:
    """Retention would silently remove the rows of a topic that is not compacted."""
    for table, name in stage.lookup_topics.items():
        hint = f"declare it: `topics: {{{name}: {{compact: true}}}}`"
        if name.lower().endswith(".csv"):  # already reported
            continue
        if name not in topics:
            declared.refuse(("lookup", table), f"unknown topic `{name}`", did_you_mean(name, topics, "topics") or hint)
        elif not topics[name].compact:
            declared.refuse(("lookup", table), f"the lookup topic `{name}` is not compacted", hint)
