"""Formats one episode for `hw alert show` and `hw alert note`."""

from collections.abc import Iterator

from headworks.cli.text import Display
from headworks.client.responses import AlertEpisode, OneEpisode
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.durations import span
from headworks.names import short_names
from headworks.operations.times import clock

ACTIONS = {"withdrawn": "acknowledgement withdrawn", "unsilenced": "silence ended"}
MESSAGES = {"alert": "sent to", "digest": "sent in a digest to", "recovery": "recovery sent to"}


def episode_view(response: OneEpisode, display: Display) -> list[str]:
    """Render `hw.episode/1`."""
    episode = response["episode"]
    labels = [f"{name}={value}" for name, value in episode["labels"].items()]
    facts = [episode["about"], episode["severity"], *labels, *(["silenced"] if episode["silenced"] else [])]
    lines = [episode["headline"] or short_names(episode["text"]), ", ".join(facts)]
    steps = sorted(_steps(episode), key=lambda step: step[0])
    lines += [f"  {clock(at, now=display.now)}  {text}" for at, text in steps]
    return list(map(strip_controls, lines))


def _steps(episode: AlertEpisode) -> Iterator[tuple[float, str]]:
    yield episode["since_at"], "began"
    if episode["peak"] is not None and episode["peak_at"]:
        limit = "" if episode["limit"] is None else f" (limit {episode['limit']:.7g})"
        yield episode["peak_at"], f"{episode['reading']} peaked at {episode['peak']:.7g}{limit}"
    for item in episode["notified"]:
        yield item["at"], f"{MESSAGES.get(item['kind'], item['kind'])} {item['destination']}"
    for action in episode["actions"]:
        verb = ACTIONS.get(action["kind"], action["kind"])
        yield action["at"], f"{verb} by {action['by']}: {action['note']}".removesuffix(": ")
    if ended_at := episode["resolved_at"]:
        yield ended_at, f"ended after {span(ended_at - episode['since_at'])} ({episode['outcome']})"
    for note in episode["notes"]:
        yield note["at"], f"note by {note['by']}: {note['text']}"
