"""The risks of declaring a topic that already exists, whose settings no configuration describes."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from headworks.config.differences.compare import DECLARED, changed_settings
from headworks.foundation.redact import Redactor
from headworks.model.changes import SettingChange
from headworks.model.specs import PlatformSpec, TopicSpec

ActualTopics = dict[str, TopicSpec | None]  # omits topics that do not exist; None if the broker did not respond
UNCHECKED = "may delete records if the topic exists; the broker is unavailable"


def newly_declared(old: PlatformSpec | None, new: PlatformSpec) -> list[str]:
    """The topics that only the new configuration declares."""
    return [name for name in new.topics if old is None or name not in old.topics]


def adoption_risks(actual: TopicSpec | None, declared: TopicSpec) -> list[SettingChange]:
    """The declared settings that endanger the records of an existing topic."""
    name = declared.name
    if actual is None:
        unchecked = SettingChange(f"topics.{name}", None, DECLARED, name, "data", UNCHECKED)
        return [] if declared.has_default_retention and not declared.settings else [unchecked]
    overridden = {key: value for key, value in actual.settings.items() if key in declared.settings}
    is_fixed = declared.fixed_retention and not actual.has_default_retention
    actual = replace(actual, settings=overridden, fixed_retention=is_fixed, replicas=declared.replicas)
    before, after = (PlatformSpec("", {}, topics={name: topic}) for topic in (actual, declared))
    risks = [change for change in changed_settings(before, after, Redactor(())) if change.risk]
    return [replace(change, warning=f"the topic already exists; {change.warning}") for change in risks]


def with_adoption_risks(
    settings: Iterable[SettingChange], actual: ActualTopics, declared: Mapping[str, TopicSpec]
) -> list[SettingChange]:
    """Mark the settings of a plan that treats these topics as new."""
    risks = {risk.key: risk for name, topic in actual.items() for risk in adoption_risks(topic, declared[name])}
    return [*(setting for setting in settings if setting.key not in risks), *risks.values()]
