"""The consequences of a file's `version`: which stages restart, and what a plan reports. Pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from headworks.config.behaviour.affected import PLATFORM, TOPIC
from headworks.config.behaviour.table import EDITION_CHANGES
from headworks.model.changes import Effect, SettingChange
from headworks.model.specs import PlatformSpec
from headworks.names import short


def editions_of(platform: PlatformSpec) -> dict[str, int]:
    """The version of the file that declares each subject. Only the subjects that store it are listed."""
    stages = {name: unit.stage.edition for name, unit in platform.units.items() if unit.stage is not None}
    topics = {
        TOPIC + name: topic.schema.edition
        for name, topic in platform.topics.items()
        if topic.schema is not None and topic.schema.convert
    }
    return {PLATFORM: platform.edition, **stages, **topics}


def with_behaviours(platform: PlatformSpec) -> PlatformSpec:
    """Record in each stage the changes that its version selects and that affect it, so that only these restart it."""
    units = dict(platform.units)
    for change in EDITION_CHANGES:
        for name in filter(units.__contains__, change.affected(platform)):
            stage = units[name].stage
            if stage is not None and stage.edition >= change.edition:
                units[name] = replace(units[name], stage=replace(stage, behaviours=(*stage.behaviours, change.area)))
    return replace(platform, units=units)


def changed_versions(old: PlatformSpec, new: PlatformSpec, app: str) -> Iterator[SettingChange]:
    """One entry for each file whose version changes. `app` is that of the file from which the specs were loaded."""
    before, after = editions_of(old), editions_of(new)
    steps = {subject: (before[subject], after[subject]) for subject in after if subject in before}
    subjects_by_entry: dict[tuple[str, tuple[int, int]], set[str]] = {}
    for subject, step in steps.items():
        if step[0] == step[1]:
            continue
        if subject.startswith(TOPIC):  # a topic does not store its app
            keys = (key for key, other_step in subjects_by_entry if other_step == step)
            key = next(keys, f"topics.{subject.removeprefix(TOPIC)}.version")
        else:
            key = _version_key(app if subject == PLATFORM else new.units[subject].app)
        subjects_by_entry.setdefault((key, step), set()).add(subject)
    for (key, (old_edition, new_edition)), subjects in subjects_by_entry.items():
        effects = list(_effects(old, new, old_edition, new_edition, subjects))
        yield SettingChange(
            key, str(old_edition), str(new_edition), "platform" if app == "main" else app, effects=effects
        )


def _version_key(app: str) -> str:
    return "version" if app == "main" else f"apps.{app}.version"


def _effects(
    old: PlatformSpec, new: PlatformSpec, old_edition: int, new_edition: int, subjects: set[str]
) -> Iterator[Effect]:
    """A subject counts if it is affected on either side: it may be edited in the same change."""
    for change in EDITION_CHANGES:
        is_selected = new_edition >= change.edition
        if is_selected == (old_edition >= change.edition):
            continue
        if affected := subjects.intersection([*change.affected(old), *change.affected(new)]):
            names = sorted(map(short, affected - {PLATFORM}))
            yield Effect(change.area, change.text if is_selected else change.before, names)
