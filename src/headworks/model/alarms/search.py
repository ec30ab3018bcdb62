"""The searchable text of an open alert or an episode. Pure. Read first: `model/search.py`."""

from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import unquote

import msgspec

from headworks.model.alarms.episodes import Episode
from headworks.model.search import searchable
from headworks.model.signals.devices import GATEWAY

_TEXTS = ("text", "headline", "severity", "field", "record_key", "outcome", "taken_by", "note")


def alert_line(alert: Mapping[str, Any], hide: Callable[[str], str] = str) -> str:
    """The searchable line of an alert or episode, given as JSON data. `hide` removes secrets."""
    id = alert["about"]
    texts = [unquote(id), *(alert.get(name) or "" for name in _TEXTS)]
    texts += [note["text"] for note in alert.get("notes", ())]
    if "%" in id and hide(texts[0]) == texts[0]:
        texts.append(id)
    if id.startswith(f"{GATEWAY}:"):
        texts.append("disconnected")
    if alert.get("silence") or alert.get("silenced"):
        texts.append("silenced")
    if alert.get("taken_by"):
        texts.append(f"acknowledged by {alert['taken_by']}")
    labels = {name: hide(value) for name, value in alert.get("labels", {}).items()}
    return searchable([hide("\t".join(texts))], labels)


def episode_line(episode: Episode, hide: Callable[[str], str] = str) -> str:
    """`alert_line`, with the words that the history displays, and the names and notes of all earlier actions."""
    texts = [f"{action.kind} by {action.by}\t{action.note}" for action in episode.recorded_actions]
    if episode.resolved_at is None:
        texts.append("still open")
    if episode.acknowledged_by and not episode.taken_by:
        texts.append("no longer in effect")
    elif episode.awaits_ack:
        texts.append("not acknowledged")
    return searchable(map(hide, texts)) + "\t" + alert_line(msgspec.to_builtins(episode), hide)


def affected_devices(text: str) -> tuple[list[str], bool]:
    """The keys that the text of an outage lists, and whether it omits some. `signals/conditions.py` writes it."""
    _, separator, listing = text.rpartition("; affects ")
    if not separator:
        return [], False
    is_cut = listing.endswith(" more") and " and " in listing
    return (listing.rpartition(" and ")[0] if is_cut else listing).split(", "), is_cut
