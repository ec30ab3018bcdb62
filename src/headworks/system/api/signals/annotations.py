"""The notes, writes and alarm episodes that a trend shows. Read next: `signals/annotations.py`."""

import asyncio
import heapq
from functools import cache

import msgspec
from msgspec.structs import replace

from headworks.core.alarms.episode_history import AlertEpisode, episode_shape
from headworks.foundation.redact import Redactor
from headworks.model.alarms.episodes import Episode
from headworks.model.signals.catalog import DeviceRef, parse_refs
from headworks.model.signals.notebook import TrendNote
from headworks.model.signals.writes import DeviceWrite
from headworks.signals.annotations import ShownDevices
from headworks.signals.labels import topic_labels
from headworks.system.alarms.redaction import visible_episode
from headworks.system.api.alarms.episodes import LIMIT, LIMIT_MAX
from headworks.system.api.alarms.history import period_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import number
from headworks.system.api.signals.writes import writes_of_devices


class Annotations(msgspec.Struct, frozen=True):
    """Response of GET /v1/annotations, newest first. If `truncated`, one of the lists has reached `limit`."""

    notes: list[TrendNote]
    episodes: list[AlertEpisode]
    truncated: bool
    writes: list[DeviceWrite] = []
    schema: str = "hw.annotations/1"


@endpoint("GET", "/v1/annotations", role="viewer", query=("devices", "redacted"), numbers=("since", "until", "limit"))
async def list_annotations(context: ApiContext, http: Http) -> Annotations:
    """List the notes, writes and alarm episodes of some devices.

    `devices` is a JSON list of objects with `topic`, `key` and optionally `node`. Without it, all notes are listed.
    """
    since, until = period_of(context, http)
    limit = int(number(http, "limit", LIMIT, LIMIT_MAX))
    redactor = await redactor_for(context, http)
    entries = (await context.notebook.file.entries()).values()
    notes = (entry.note for entry in entries if entry.note and entry.note.overlaps(since, until))
    episodes = iter(list[Episode]())
    writes = list[DeviceWrite]()
    if "devices" in http.query_params:
        devices = parse_refs(http.query_params["devices"], DeviceRef, "devices")
        shown = _shown_devices(context, devices)
        writes = await writes_of_devices(context, since, until, {device.key for device in devices}, limit + 1)
        known = list((await context.alerts.current_episodes()).episodes.values())
        context.alerts.episode_replication.refresh_soon()
        notes = (note for note in notes if shown.has_note(note))
        episodes = filter(
            shown.has_episode, (_visible(item, redactor) for item in known if item.overlaps(since, until))
        )

    def select() -> Annotations:
        newest_notes = heapq.nlargest(limit + 1, notes, lambda note: note.since)
        newest = heapq.nlargest(limit + 1, episodes, lambda episode: episode.since_at)
        is_truncated = max(len(newest_notes), len(newest), len(writes)) > limit
        shown_writes = [write for write in writes[::-1][:limit] if shown.has_write(write)]
        return Annotations(newest_notes[:limit], list(map(episode_shape, newest[:limit])), is_truncated, shown_writes)

    return await asyncio.to_thread(select)


def _visible(episode: Episode, redactor: Redactor | None) -> Episode:
    """Keys are matched as the caller sees them."""
    if redactor is None or not redactor.secrets:
        return episode
    return replace(
        visible_episode(episode, redactor), record_key=episode.record_key and redactor.known(episode.record_key)
    )


def _shown_devices(context: ApiContext, devices: tuple[DeviceRef, ...]) -> ShownDevices:
    unit_data, spec = context.unit_data, context.controller.state.spec
    forwarded = {("", name): stage.header.topic for name, stage in unit_data.devices.stages.items()}
    for node in context.nodes.peers.managed:
        for device in unit_data.last_seen.of(node):
            forwarded[node, device.stage] = device.shared_topic or device.topic
            if device.shared_topic:
                forwarded[node, device.topic] = device.shared_topic
    units = list(spec.units.values()) if spec else []
    return ShownDevices(devices, cache(lambda topic: topic_labels(units, (), topic).topics), forwarded)
