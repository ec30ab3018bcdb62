"""Converts the specs that releases up to 0.6.0 stored, so that they do the same without those releases' special cases.

Stages, converters and platforms had the field `edition`, the `version` of their file, which is 1 if it is missing.
"""

import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from headworks.config.reading.text_files import read_text
from headworks.config.reading.variables import Reference, VariableError, expand
from headworks.errors import Refused
from headworks.migrations.queries import ReadFile, truncating, truncating_template
from headworks.model.alarms.rules import RuleSpec
from headworks.model.specs import TASK_RESTART, Restart, TopicSpec, UnitSpec
from headworks.model.stage.specs import StageSpec

Stored = Mapping[str, Any]  # a spec as it was decoded from JSON, with the fields that its struct no longer has
FORMER_SHARED_TOPICS = ("*",)  # the default, which a stored spec cannot tell from an explicit value
_TLS_OPTIONS = {"cert": "certificate", "cert_key": "key"}


def is_version_1(stored: Stored | None) -> bool:
    """Whether a stage, a topic's schema or a platform is from a file of version 1. False for None."""
    return stored is not None and stored.get("edition", 1) == 1


def current_unit(unit: UnitSpec) -> UnitSpec:
    """Convert what does not depend on the version of the unit's file."""
    if unit.kind == "task" and not unit.retries and unit.restart == Restart("never"):
        unit = replace(unit, restart=TASK_RESTART)  # the former default, which has no effect without retries
    if (stage := unit.stage) is None:
        return unit
    targets = tuple(map(current_address, stage.targets))
    lookups = {table: current_address(address) for table, address in stage.lookups.items()}
    return replace(unit, stage=replace(stage, source=current_address(stage.source), targets=targets, lookups=lookups))


def current_address(address: str) -> str:
    """Rename the options `cert` and `cert_key`, which follow `?` or, in a URL that keeps its own query, `#`."""
    separator = "#" if re.match(r"https?://", address) else "?"
    location, has_options, options = address.partition(separator)
    renamed = re.sub(r"(?<![^&])(cert|cert_key)(?==)", lambda name: _TLS_OPTIONS[name[0]], options)
    return location + has_options + renamed


def truncating_unit(unit: UnitSpec, directories: Mapping[str, str]) -> UnitSpec:
    """Convert a unit of version 1. Raises Refused if its query is in a file that cannot be read.

    `directories` has the values of `${version_dir}` and `${data_dir}`.
    """
    if unit.stage is None:
        return unit
    try:
        return replace(unit, stage=_truncating_stage(unit.stage, partial(_read_query, directories)))
    except VariableError as error:
        raise Refused(error.message) from None


def expanded_query(unit: UnitSpec, directories: Mapping[str, str]) -> str:
    """The query that a stage runs, with the text of its files. Raises Refused if it also depends on the run."""

    def resolve(reference: Reference) -> str | None:
        return _read_query(directories, reference.name) if reference.kind == "file" else None

    try:
        return expand(unit.stage.sql if unit.stage else "", resolve)
    except VariableError as error:
        raise Refused(error.message) from None


def truncating_topic(topic: TopicSpec) -> TopicSpec:
    """Convert a topic of version 1."""
    if topic.schema is None:
        return topic
    converters = {version: truncating(sql) for version, sql in topic.schema.convert.items()}
    return replace(topic, schema=replace(topic.schema, convert=converters, edition=2))


def _truncating_stage(stage: StageSpec, read_file: ReadFile) -> StageSpec:
    rule = stage.rule and _truncating_rule(stage.rule, read_file)
    return replace(stage, sql=truncating_template(stage.sql, read_file), rule=rule)


def _truncating_rule(rule: RuleSpec, read_file: ReadFile) -> RuleSpec:
    convert = partial(truncating_template, read_file=read_file) if rule.has_variables else truncating
    return replace(rule, when=convert(rule.when), until=convert(rule.until), by=truncating(rule.by))


def _read_query(directories: Mapping[str, str], path: str) -> str | None:
    if path.startswith("${"):
        path = expand(path, lambda reference: directories.get(reference.name))
    return read_text(Path(path), f"file `{path}`")
