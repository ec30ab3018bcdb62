"""The changes of this release that a plan cannot show, with the units that each may affect.

Many of them also depend on the records, which are not examined. Called by `operations/self_update/upgrade_notes.py`.
"""

import re
from collections.abc import Callable, Iterator

import msgspec

from headworks.connector_api.stage_ends import has_end, has_live_source
from headworks.host.releases.folders import AppFolder
from headworks.migrations.copied_queries import is_copied
from headworks.migrations.default_notes import default_notes
from headworks.migrations.state import ConvertedState
from headworks.model.releases.releases import OF_FILES
from headworks.model.specs import UnitSpec
from headworks.records.sql.divisions import divides

_REMOVED_COMMAND = re.compile(
    r"\b(hw|headworks)( --(home|node)[= ]\S+)* (history|push|archive|keep archive|console token|topic mend"
    r"|(app|console|plugin) remove|(stage|topic) acknowledge|upgrade\b[^;&|]* --(healthy-for|installed))\b"
)


def _reads_list(unit: UnitSpec) -> bool:
    return has_end(unit, "from", lambda source: source.hosts or source.tags)


def _reads_text_without_encoding(unit: UnitSpec) -> bool:
    lookups = unit.stage.lookups.values() if unit.stage else ()
    if any(address.startswith("csv:") and "encoding=" not in address for address in lookups):
        return True
    return not _reads_list(unit) and has_end(
        unit, "from", lambda source: "encoding" in source.options, unless="encoding"
    )


def _has_label(unit: UnitSpec) -> bool:
    return unit.stage is not None and any("${label:" in text for text in (unit.stage.sql, *unit.stage.addresses))


_ALL_UNITS: dict[str, Callable[[UnitSpec], object]] = {
    "text is read as UTF-8. For other files, add an option such as `encoding=windows-1252` to the address.": (
        _reads_text_without_encoding
    ),
    "`by` has `/`, so the rule is reset at its next start. Its alarms end, and are raised again.": (
        lambda unit: unit.stage and unit.stage.rule and divides(unit.stage.rule.by)
    ),
    "the command uses a spelling of `hw` that was removed. The changelog has its replacement.": (
        lambda unit: _REMOVED_COMMAND.search(" ".join(unit.command))
    ),
}
_STAGES_OF_VERSION_1: dict[str, Callable[[UnitSpec], object]] = {
    "each violation needs its own acknowledgement and message. Without `message`, the text is a sentence.": (
        lambda unit: unit.stage and unit.stage.rule and unit.stage.rule.notifies
    ),
    "the stage runs a converted copy of its `${file:…}`, and reads the file again only once it is applied.": (
        lambda unit: unit.stage and is_copied(unit.stage.sql)
    ),
    "the list keeps its rows until the file is applied. Then vendors' titles such as `Multiplier` apply.": (
        lambda unit: unit.stage and (unit.stage.devices or unit.stage.tags)
    ),
    "a device that is overdue by its learned interval raises an alert.": (
        lambda unit: has_live_source(unit) and not _reads_list(unit)
    ),
    "a label is quoted in SQL and addresses. Outside quotes, it must be a number.": _has_label,
    "a value such as `OVER` in a numeric field goes to the column `FIELD_text`.": (
        lambda unit: has_end(unit, "to", lambda target: target.archive)
    ),
}


def notes(converted: ConvertedState) -> Iterator[tuple[list[str], str]]:
    """Yield the affected units and the text of each note. One for the whole platform has no units."""
    if (platform := converted.state.spec) is None:
        return
    for name, reason in converted.unreadable.items():
        yield [name], f"`/` will keep the remainder, because the query cannot be converted: {reason}."
    stages = [platform.units[name] for name in converted.version_1]
    for units, table in ((platform.units.values(), _ALL_UNITS), (stages, _STAGES_OF_VERSION_1)):
        for text, is_affected in table.items():
            if affected := [unit.full_name for unit in units if is_affected(unit)]:
                yield affected, text
    lists = [stage.full_name for stage in stages if _reads_list(stage)]
    if lists and (users := [name for name, unit in platform.units.items() if _matches_summary(unit, lists)]):
        yield users, "failed devices no longer raise `stage-warning:UNIT`. Match `device:UNIT:…` and `gateway:UNIT:…`."
    yield from default_notes(converted.home, platform)
    if converted.closes_topics and (platform.topics or any(unit.stage for unit in platform.units.values())):
        yield [], "topics are closed to other local users. List those that they need in `shared_topics`, and apply it."
    if converted.is_version_1:
        yield [], f"queries, `--from` and exports use the time zone {platform.zone}."
    for release in converted.state.releases.values():
        has_files = release.app == OF_FILES or AppFolder(converted.home, release.app).has(release.name)
        if release.unusable and has_files:  # otherwise it is fetched again
            yield [], f"{release.app} {release.name} cannot be activated again, because {release.unusable}."


def _matches_summary(unit: UnitSpec, stages: list[str]) -> bool:
    """Whether a unit's triggers may select the alert that stood for all failed devices of one of these stages."""
    triggers = msgspec.json.encode([unit.triggers, unit.stage and unit.stage.sql]).decode()
    subjects = re.findall(r"stage-warning:?([\w/-]*)", triggers)
    return any(stage.startswith(subject) for subject in subjects for stage in stages)
