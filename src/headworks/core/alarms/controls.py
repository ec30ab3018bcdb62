"""Merges silences and retirements into the state. Pure.

A merge is idempotent and independent of order: entries never change, except that a silence can be ended.
"""

from headworks.core.draft import Draft, record_event
from headworks.foundation.durations import span
from headworks.model.alarms.controls import (
    RETIREMENT_S,
    AlertControls,
    AlertControlsChanged,
    Retirement,
    Silence,
)
from headworks.model.keys import ALERT_CONTROLS_KEY
from headworks.model.state import Now

CLOCK_CHECK_S = 60.0  # the wall clock may be set while a timer runs
EXPIRED_S = 3600.0  # an expired silence is kept this long, to date the alerts that it releases


def merge(draft: Draft, event: AlertControlsChanged, now: Now) -> None:
    """Store what is new, and drop what has expired."""
    old = draft.alert_controls
    silences = {id: item for id, item in old.silences.items() if _is_kept(item, now.wall)}
    retirements = {id: item for id, item in old.retirements.items() if _is_kept(item, now.wall)}
    news = unknown_part(old, event, now.wall)
    for silence in news.silences:
        silences[silence.id] = silence
        _record_silence(draft, silence, now)
    for item in news.retirements:
        retirements[item.id] = item
        text = _with_note(f"{item.key} was retired by {item.by}", item.note)
        record_event(draft, "DeviceRetired", "platform", now, text, key=item.key, by=item.by)
    pending = {}
    for name, unit in draft.spec.units.items() if draft.spec is not None else ():
        if unit.stage is not None and unit.stage.rule and name in draft.instances:
            ids = {*old.pending.get(name, ()), *(item.id for item in news.retirements)}
            if remaining := ids.intersection(retirements).difference(event.applied.get(name, ())):
                pending[name] = tuple(sorted(remaining))
    if (new := AlertControls(silences, retirements, pending)) != old:
        draft.alert_controls = new
        draft.writes.add(ALERT_CONTROLS_KEY)


def unknown_part(controls: AlertControls, event: AlertControlsChanged, now: float) -> AlertControlsChanged:
    """The silences and retirements that a merge would store."""

    def is_newer(silence: Silence) -> bool:
        stored = controls.silences.get(silence.id)
        return stored is None or (silence.node == stored.node and silence.ended_at > stored.ended_at)

    return AlertControlsChanged(
        tuple(item for item in event.silences if is_newer(item) and _is_kept(item, now)),
        tuple(item for item in event.retirements if item.id not in controls.retirements and _is_kept(item, now)),
    )


def next_change_s(controls: AlertControls, now: float) -> float | None:
    """Seconds until a silence may begin or expire."""
    times = (at for item in controls.silences.values() if not item.ended_at for at in (item.from_at, item.until_at))
    return min((min(at - now, CLOCK_CHECK_S) for at in times if at > now), default=None)


def _is_kept(entry: Silence | Retirement, now: float) -> bool:
    return now < (entry.until_at + EXPIRED_S if isinstance(entry, Silence) else entry.at + RETIREMENT_S)


def _record_silence(draft: Draft, silence: Silence, now: Now) -> None:
    data = {"id": silence.id, "pattern": silence.pattern, "by": silence.ended_by or silence.by}
    if silence.ended_at:
        text = f"the silence of {silence.pattern} was ended by {silence.ended_by}"
        record_event(draft, "SilenceEnded", "platform", now, text, **data)
        return
    text = f"{silence.pattern} was silenced by {silence.by} for {span(silence.until_at - silence.from_at)}"
    if silence.from_at > now.wall:
        text += f", beginning in {span(silence.from_at - now.wall)}"
    record_event(draft, "SilenceAdded", "platform", now, _with_note(text, silence.note), **data)


def _with_note(text: str, note: str) -> str:
    return f"{text}: {note}" if note else text
