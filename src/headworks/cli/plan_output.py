"""A configuration plan as JSON and as text."""

from collections.abc import Sequence
from typing import Any

lazy import msgspec

from headworks.cli.replicated_services import replica_lines
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.foundation.sizes import pluralize
from headworks.names import short
lazy from headworks.config import Plan
lazy from headworks.model.changes import SettingChange

STEP_COLOURS = {
    "create": "green",
    "reload": "cyan",
    "run": "green",
    "restart": "yellow",
    "recreate": "magenta",
    "remove": "red",
    "change": "cyan",
    "release": "yellow",
    "rename": "cyan",
    "none": "dim",
}
RISK_LABELS = {"data": "DATA AT RISK", "protection": "LESS PROTECTION"}


def plan_response(planned: Plan, replicas: list[Answer] | None = None) -> Answer:
    """`hw.plan/1`."""
    changes, topics = msgspec.to_builtins(planned.changes), msgspec.to_builtins(planned.topics)
    fields = {"token": planned.token, "changed": planned.changed, "changes": changes, "topics": topics}
    if replicas:
        fields |= {"changed": True, "replicated": replicas}
    if planned.pools:
        fields["pools"] = msgspec.to_builtins(planned.pools)
    if planned.store is not None:
        fields["store"] = {"from": planned.store[0], "to": planned.store[1]}
    fields |= {"settings": msgspec.to_builtins(_all_settings(planned, replicas)), "renamed": planned.renamed}
    return {"schema": "hw.plan/1", **fields}


def plan_lines(planned: Plan, display: Display, replicas: list[Answer] | None = None) -> list[str]:
    """A plan as a table of steps, followed by the settings that the table does not show in full, and the risks."""
    steps = _step_lines(planned, display, replicas)
    printed = {line.rpartition("  ")[2] for line in steps}  # a narrow terminal truncates reasons
    reasons = {change.unit: change.why for change in planned.changes}
    reasons |= {topic.topic: topic.why for topic in planned.topics}

    def is_in_table(setting: SettingChange) -> bool:
        if setting.subject in reasons and {setting.old, setting.new} == {None, "declared"}:
            return True
        return any(str(setting).endswith(f".{why}") for why in printed.intersection(reasons.get(setting.subject, ())))

    settings = [
        setting
        for setting in _all_settings(planned, replicas)
        if setting.risk or setting.warning or not is_in_table(setting)
    ]
    return [*steps, *setting_lines(settings, display)]


def _all_settings(planned: Plan, replicas: list[Answer] | None) -> list[SettingChange]:
    replicated = settings_in([setting for change in replicas or () for setting in change.get("settings", ())])
    return [*(planned.settings if planned.changed else ()), *replicated]


def settings_in(entries: Sequence[Any]) -> list[SettingChange]:
    """Convert the settings of a response."""
    return msgspec.convert(entries, list[SettingChange])


def setting_lines(settings: Sequence[SettingChange], display: Display) -> list[str]:
    """One line for each setting. Risks come last, where they cannot scroll out of view."""
    shown = [setting for setting in settings if display.wide or not setting.from_recipe]
    lines = [f"  {setting}" for setting in shown if not (setting.risk or setting.warning)]
    if omitted := len(settings) - len(shown):
        lines.append(f"  and {pluralize(omitted, 'setting')} of new units with `use:`; show them with `-o wide`")
    lines = ["", display.paint("SETTINGS", "dim"), *lines] if lines else []
    if rewriting := [setting for setting in shown if setting.warning and not setting.risk]:
        lines += ["", display.paint("RESULTS CHANGE", "yellow")]
        lines += [line for setting in rewriting for line in (f"  {setting}", f"    {setting.warning}")]
    for risk, label in RISK_LABELS.items():
        if risky := [f"! {setting} ({setting.warning})" for setting in shown if setting.risk == risk]:
            lines += ["", *(display.paint(line, "red") for line in (label, *risky))]
    return [line.replace("\n", "\\n") for line in lines]


def _step_lines(planned: Plan, display: Display, replicas: list[Answer] | None = None) -> list[str]:
    """The steps and their reasons. Unchanged units are only counted."""
    rows = []
    for change in planned.changes:
        if former := planned.renamed.get(change.unit):
            reason = f"formerly {short(former)}; keeps its position"
            rows.append([display.paint("rename", STEP_COLOURS["rename"]), short(change.unit), reason])
        elif change.step != "none" and change.unit not in planned.renamed.values():
            first, *rest = change.why or ("",)
            rest += ["applies without a restart"] if change.step == "reload" else []
            rows.append([display.paint(change.step, STEP_COLOURS[change.step]), short(change.unit), first])
            rows += [["", "", reason] for reason in rest]
    for topic in planned.topics:
        first, *rest = topic.why
        rows.append([display.paint(topic.step, STEP_COLOURS[topic.step]), f"topic {topic.topic}", first])
        rows += [["", "", reason] for reason in rest]
    rows += [
        [display.paint(pool.step, STEP_COLOURS[pool.step]), f"pool {pool.pool}", pool.why] for pool in planned.pools
    ]
    if planned.store is not None:
        moves = f"engines.store: {' → '.join(planned.store)}"
        rows.append([display.paint("change", STEP_COLOURS["change"]), "cluster store", moves])
    unchanged = sum(change.step == "none" for change in planned.changes)
    counted = [f"{pluralize(unchanged, 'unit')} unchanged"] if unchanged else []
    if replicas:
        return [*replica_lines(replicas), *(_step_lines(planned, display) if rows else counted)]
    if not rows and planned.changed and any(setting.warning and not setting.risk for setting in planned.settings):
        return ["no unit changes, but past results of reports do"]
    if not rows:
        return ["only platform settings change" if planned.changed else ", ".join(["nothing to change", *counted])]
    return [*columns(["STEP", "UNIT", "REASON"], rows, display), *counted]
