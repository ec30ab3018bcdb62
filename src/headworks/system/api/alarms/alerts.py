"""Endpoints for listing and acknowledging open alerts.

A server queries the other nodes here instead of through `forwarding/all_nodes.py`, which would take a device's key such
as `shop/pump` for the name of a unit. `core/alarms/alerts.py` decides when a problem becomes an alert.
"""

import asyncio
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated
from urllib.parse import unquote

import msgspec
from msgspec.structs import replace

from headworks import names
from headworks.core.alarms.acknowledgements import Coverage, coverage, has_recurred
from headworks.core.alarms.alert_exchange import AlertExchange
from headworks.core.alarms.alerts import complete_groups
from headworks.core.alarms.episode_log import EpisodeLog
from headworks.errors import Conflict, Error, NotFound, Refused
from headworks.foundation.redact import MARK
from headworks.model.alarms.alerts import Alert, AlertAcknowledged
from headworks.model.alarms.controls import NOTE_CHARS_MAX, shown_id, silences_in
from headworks.model.alarms.episodes import ACKNOWLEDGED, WITHDRAWN, EpisodeAction
from headworks.model.alarms.rules import AlarmDetail, rule_unit, split_alarm_id
from headworks.model.cluster.merged_response import Unreachable, with_node_suffix
from headworks.model.health.conditions import Kind
from headworks.model.signals.devices import split_device_id
from headworks.model.state import State
from headworks.names import on_node, short, split_node, unit_of
from headworks.system.alarms import replication
from headworks.system.alarms.ended import ended_alarms, ended_shape
from headworks.system.alarms.redaction import without_secrets
from headworks.system.alarms.rule_conditions import is_evaluating
from headworks.system.alarms.shapes import (
    AlarmReading,
    AlertCounts,
    AlertShape,
    count_alerts,
    shape,
    silence_shape,
    urgency,
)
from headworks.system.api.alarms.alert_search import search_alerts
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.forwarding.other_nodes import query_nodes
from headworks.system.api.logs.logs import run_output
from headworks.system.api.request_body import body_of, caller_of, calling_node, is_set, number
from headworks.system.api.supervision.requests import sanitize_text
from headworks.system.cluster.peers import Question, decode_response
from headworks.system.health.sources.nodes import is_unknown

__all__ = ["AlertShape", "alert_for"]

EXPLAINED_MAX = 10  # alerts that include their last output
LISTED_MAX = 100_000
_EPISODE_ID = re.compile("[0-9a-f]{12}")


class Alerts(msgspec.Struct, frozen=True):
    """Response of GET /v1/alerts: oldest first, or most urgent first with `all`. `counts` ignores the filters.

    `ended`: the alarms that have ended without an acknowledgement.
    """

    alerts: list[AlertShape]
    counts: AlertCounts | msgspec.UnsetType = msgspec.UNSET
    unreachable: list[Unreachable] | msgspec.UnsetType = msgspec.UNSET
    ended: list[AlertShape] = []
    schema: str = "hw.alerts/1"


class _Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    note: str = ""
    release: bool = False
    by: str = ""


class Acknowledgement(_Request, frozen=True):
    """Body of POST /v1/alerts/{about}. `release` withdraws the acknowledgement.

    `by` is the user on whose behalf a program such as the console sends the request. With the `episode` that the user
    saw, the request never affects a later one.
    """

    episode: str = ""


class Acknowledgements(_Request, frozen=True):
    """Body of POST /v1/acknowledgements. `episodes` has the episode that the user saw, by the ID of its alert."""

    alerts: Annotated[list[str], msgspec.Meta(max_length=LISTED_MAX)] = []
    episodes: Annotated[dict[str, str], msgspec.Meta(max_length=LISTED_MAX)] = {}


class Acknowledged(msgspec.Struct, frozen=True):
    """Response of POST /v1/acknowledgements. The `missing` alerts are resolved, or known only to an offline node."""

    alerts: list[AlertShape]
    missing: list[str]
    schema: str = "hw.acknowledgements/1"


@endpoint(
    "GET", "/v1/alerts", role="viewer", query=("all", "about", "search", "redacted"), numbers=("limit",), nodes=True
)
async def alerts(context: ApiContext, http: Http) -> Alerts:
    """List open alerts.

    `all` includes the other nodes, and each key of a flood instead of the alert that they share.
    """
    log = await context.alerts.current_episodes()
    stored, is_all = context.controller.state.alerts, is_set(http, "all")
    limit = int(number(http, "limit", LISTED_MAX, LISTED_MAX))
    hidden = set(complete_groups(stored)) if is_all else {id for id, alert in stored.items() if alert.problem.group}
    if calling_node(http):
        hidden |= {id for id, alert in stored.items() if alert.problem.shared}
    selected = sorted((alert for id, alert in stored.items() if id not in hidden), key=lambda alert: alert.since_at)
    if not (is_all or http.query_params.get("about") or http.query_params.get("search")):  # those need every alert
        selected = selected[:limit]
    shapes = _current_shapes(context, selected)
    for index in [index for index, alert in enumerate(selected) if alert.problem.run and limit][-EXPLAINED_MAX:]:
        shapes[index] = replace(shapes[index], output=await run_output(http, context.home, selected[index].problem.run))
    if calling_node(http):
        return await redacted(context, Alerts(shapes))
    response = await _with_other_nodes(context, shapes) if is_all else Alerts(shapes)
    subject = await original_id(context, local_id(context, http.query_params.get("about", "")))
    if is_all:
        context.alerts.episode_replication.refresh_soon()
    current = {*stored, *context.alerts.reported_alarms(), *(alert.about for alert in response.alerts)}
    ended = ended_alarms(log, current, of_all_nodes=is_all)

    def selection(shapes: list[AlertShape]) -> list[AlertShape]:
        return [alert for alert in shapes if not subject or alert.about == subject][:limit]

    found = await search_alerts(context, http, response.alerts)
    return replace(response, alerts=selection(found), ended=selection(await search_alerts(context, http, ended)))


async def _with_other_nodes(context: ApiContext, own: list[AlertShape]) -> Alerts:
    """A node's response replaces this server's copies of its alerts, except those that it has not raised yet."""
    queries = {node: [("all", 1)] for node in context.nodes.peers.managed}
    responses = await query_nodes(context, "/v1/alerts", queries, Alerts)
    remote = [_of_node(alert, node) for node, response in responses.found.items() for alert in response.alerts]
    kept = [alert for alert in own if alert.node not in responses.found or alert.state == "active"]
    merged = sorted({alert.about: alert for alert in (*kept, *remote)}.values(), key=urgency)
    return Alerts(merged, count_alerts(merged), unreachable_nodes(context, responses.missing))


@endpoint("POST", "/v1/alerts/{about:path}", role="responder", body=Acknowledgement)
async def acknowledge(context: ApiContext, http: Http) -> AlertShape:
    """Acknowledge an alert, which stops its reminders. `about` may also be the ID of an episode."""
    body = await body_of(http, Acknowledgement)
    by, note = await author_and_note(http, body.by, body.note)
    subject = await original_id(context, local_id(context, http.path_params["about"]))
    log = await context.alerts.current_episodes()
    if _EPISODE_ID.fullmatch(subject) and subject not in log.episodes:
        await context.alerts.episode_replication.synchronize(context.nodes.peers.managed)
    episode = body.episode
    if subject in log.episodes:
        episode = subject
    if episode in log.episodes and (subject == episode or _is_named(log.episodes[episode].about, subject)):
        subject = log.episodes[episode].about
    elif not episode:
        subject = await _subject_named(context, log, subject)
    request = Acknowledgements(note, body.release, by, [subject], {subject: episode} if episode else {})
    acknowledged = await acknowledge_ids(context, request)
    if acknowledged.alerts:
        return acknowledged.alerts[0]
    if episode:
        text = f"cannot change the acknowledgement of {short(subject)[:200]}: it is not open with this episode"
        hint = "nothing was changed; it may have ended or occurred again, or its node is unreachable"
        raise Conflict(text, hint=hint, code="episode_not_open")
    raise _not_found(subject)


async def _subject_named(context: ApiContext, log: EpisodeLog, subject: str) -> str:
    """The ID of the open or unacknowledged alert that a user has named."""
    name, node = split_node(subject)
    ended = [episode.about for episode, _ in log.ended_unacknowledged()]
    known = {*context.controller.state.alerts, *ended}
    if subject in known:
        return subject
    matches = sorted(about for about in known if _is_named(about, subject))
    if len(matches) > 1:
        raise Refused(f"cannot choose among the alerts for {subject}", hint=f"name one of: {', '.join(matches)}")
    if matches:
        return matches[0]
    if not node and split_alarm_id(name)[0] and name not in context.controller.state.alerts:
        return await _alarm_on_other_node(context, name)
    if node not in context.nodes.peers.managed:
        own = [about for about in ended if not split_node(about)[1]]
        return _resolve_subject(context.controller.state, subject, own)
    return subject if ":" in name or "/" in name else names.DEFAULT_APP + subject


def _is_named(id: str, name: str) -> bool:
    return name in (id, short(id), shown_id(id))


@endpoint("POST", replication.PATH, role="admin", body=AlertExchange, nodes=True)
async def exchange_alerts(context: ApiContext, http: Http) -> AlertExchange:
    """Exchange silences, retirements and acknowledgements between nodes."""
    response = await context.alerts.replication.respond(await body_of(http, AlertExchange), calling_node(http) or "-")
    cleaned = await redacted(context, AlertExchange(flood=response.flood, alerts=response.alerts))
    return replace(response, flood=cleaned.flood, alerts=cleaned.alerts)


async def acknowledge_ids(context: ApiContext, request: Acknowledgements) -> Acknowledged:
    """The node of each alert decides. If it does not respond, it gets the change from this node's copy later."""
    seen = {await original_id(context, local_id(context, id)): request.episodes.get(id, "") for id in request.alerts}
    shapes = {alert.about: alert for alert in await _forward(context, request, seen)}
    if shapes:
        await context.alerts.replication.fetch({alert.node for alert in shapes.values()})
        await context.alerts.episode_replication.synchronize({alert.node for alert in shapes.values()})
    remaining = {id: episode for id, episode in seen.items() if id not in shapes}
    shapes |= {alert.about: alert for alert in await _acknowledge_here(context, request, remaining)}
    return Acknowledged(list(shapes.values()), [id for id in seen if id not in shapes])


async def _acknowledge_here(
    context: ApiContext, request: Acknowledgements, seen: dict[str, str], *, has_ended: bool = False
) -> list[AlertShape]:
    """Change the open alerts first, and then the episodes that have not followed them.

    `has_ended`: the copies of the alerts may be outdated, and stay unchanged.
    """
    log = await context.alerts.current_episodes()
    before = {} if has_ended else context.controller.state.alerts
    if not request.episodes:  # a request that names episodes also lists the members of a flood
        members = {id: "" for id, alert in before.items() if alert.problem.group and alert.problem.group in seen}
    else:
        members = {}
    chosen = {id: coverage(log, id, before.get(id), episode) for id, episode in (members | seen).items()}
    await context.alerts.replication.commit(filter(None, (_event(request, covered) for covered in chosen.values())))
    log = await context.alerts.current_episodes()
    after = {} if has_ended else context.controller.state.alerts
    now = context.clock.now().wall
    open_alerts, ended = list[Alert](), list[AlertShape]()
    for id, first in chosen.items():
        covered = coverage(log, id, after.get(id), first.episode.id) if first.episode else first
        if not request.release:
            _record_acknowledgement(log, request, covered, now)
        elif covered.episode and covered.alert and first.alert and first.alert.taken_by:
            log.add_action(covered.episode, EpisodeAction(now, request.by, WITHDRAWN, request.note), now)
        if id not in seen:
            continue
        if covered.alert and id in after:
            open_alerts.append(after[id])
        elif covered.episode and not request.release:
            ended.append(ended_shape(log.episodes[covered.episode.id], 1 + len(covered.earlier)))
    if ended:
        await context.alerts.episodes.commit()
    else:  # the alerts are stored, so a history that is not writable is no failure
        await context.alerts.episodes.save()
    return [_with_warning(alert, request, log) for alert in (*_current_shapes(context, open_alerts), *ended)]


def _event(request: Acknowledgements, covered: Coverage) -> AlertAcknowledged | None:
    if (alert := covered.alert) is None:
        return None
    note = request.note if request.release else request.note or alert.note
    serial = alert.episode_serial or (covered.episode.serial if covered.episode else 0)
    return AlertAcknowledged(alert.problem.about, request.by, note, request.release, episode=serial)


def _record_acknowledgement(log: EpisodeLog, request: Acknowledgements, covered: Coverage, now: float) -> None:
    """A second person is added to the record, but does not replace the first."""
    if (seen := covered.episode) is None:
        return
    first = (covered.alert or seen).taken_by
    at = covered.alert.taken_at if covered.alert and first == request.by else now
    for episode in covered.earlier:
        log.acknowledge(episode, request.by, request.note, at)
    if seen.taken_by or first not in ("", request.by):
        log.add_action(seen, EpisodeAction(at, request.by, ACKNOWLEDGED, request.note), now)
    else:
        log.acknowledge(seen, request.by, request.note, at)


def _with_warning(alert: AlertShape, request: Acknowledgements, log: EpisodeLog) -> AlertShape:
    name = short(unquote(alert.about))
    if alert.state == "ended" and has_recurred(log, log.episodes[alert.episode]):
        return replace(alert, warning=f"{name} has occurred again, and the new episode is not acknowledged")
    if alert.taken_by not in ("", request.by):
        return replace(alert, warning=f"{alert.taken_by} has acknowledged {name} first")
    return alert


async def _forward(context: ApiContext, request: Acknowledgements, seen: dict[str, str]) -> list[AlertShape]:
    """A node with 0.6.0 refuses `episodes`, so this server decides with its history, and sends only the IDs."""
    responses = await _ask_nodes(context, request, seen)
    refusing = {node for node, response in responses.items() if isinstance(response, Refused)}
    shapes = list[AlertShape]()
    if refusing and request.episodes:
        await context.alerts.episode_replication.synchronize(refusing)
        current, earlier = dict[str, str](), dict[str, str]()
        for id in (id for id in seen if split_node(id)[1] in refusing):
            latest = context.alerts.episodes.log.latest(id)
            if not seen[id] or (latest is not None and latest.id == seen[id]):
                current[id] = ""
            else:
                earlier[id] = seen[id]
        responses |= await _ask_nodes(context, request, current)
        shapes += await _acknowledge_here(context, request, earlier, has_ended=True)
    acknowledged = {node: response for node, response in responses.items() if not isinstance(response, Error)}
    return shapes + [_of_node(alert, node) for node, response in acknowledged.items() for alert in response.alerts]


async def _ask_nodes(
    context: ApiContext, request: Acknowledgements, seen: dict[str, str]
) -> dict[str, Acknowledged | Error]:
    by_node = dict[str, dict[str, str]]()
    for id, episode in seen.items():
        subject, node = split_node(id)
        by_node.setdefault(node, {})[subject] = episode
    questions = {}
    for node in by_node.keys() & context.nodes.peers.managed:
        episodes = {subject: episode for subject, episode in by_node[node].items() if episode}
        body = replace(request, alerts=list(by_node[node]), episodes=episodes)
        questions[node] = Question("POST", "/v1/acknowledgements", msgspec.json.encode(body))
    responses = dict[str, Acknowledged | Error]()
    for node, response in (await context.nodes.peers.ask_all(questions)).items():
        try:
            responses[node] = decode_response(node, response, Acknowledged)
        except Error as error:
            responses[node] = error
    return responses


async def author_and_note(http: Http, by: str, note: str) -> tuple[str, str]:
    """Validate the fields that every action of an operator has."""
    if len(note) > NOTE_CHARS_MAX:
        raise Refused(f"cannot save a note of {len(note)} characters", hint=f"use at most {NOTE_CHARS_MAX} characters")
    return sanitize_text(by) or await caller_of(http), sanitize_text(note, NOTE_CHARS_MAX)


async def redacted[Shape](context: ApiContext, response: Shape) -> Shape:
    """Remove this node's secrets from a response to another node. IDs stay, since nodes match their copies by them."""
    return await without_secrets(context.secrets, response)


def unreachable_nodes(context: ApiContext, errors: Mapping[str, Error]) -> list[Unreachable]:
    """Describe the nodes that have not responded."""
    return [Unreachable(node, error.message, context.nodes.peers.is_edge(node)) for node, error in errors.items()]


async def alert_for(context: ApiContext, name: str) -> AlertShape | None:
    """Return the alert for an instance's unit, if there is one."""
    if (alert := context.controller.state.alerts.get(unit_of(name))) is None:
        return None
    await context.alerts.episodes.loaded.wait()
    return _with_episode(shape(alert), alert, context.alerts.episodes.log)


def _current_shapes(context: ApiContext, stored: Iterable[Alert]) -> list[AlertShape]:
    """Add what is not stored: the silence, the state, and the current text and value."""
    state, now = context.controller.state, context.clock.now().wall
    silences = silences_in("active", state.alert_controls, now, context.alerts.replication.node)
    by_id = {alert.problem.about: alert for alert in stored}
    shapes, targets = [shape(alert) for alert in by_id.values()], context.unit_data.stage_targets()
    readings, texts = _readings(context, shapes), _current_texts(context)
    for index, alert in enumerate(shapes):
        is_stopped = alert.about in readings and not is_evaluating(targets, rule_unit(alert.rule))
        status = "recovering" if context.alerts.is_recovering(alert.about) else "active"
        silence = silences.find(alert.about, by_id[alert.about].problem)
        shapes[index] = replace(
            _with_episode(alert, by_id[alert.about], context.alerts.episodes.log),
            text=texts.get(alert.about, alert.text),
            state="stale" if is_stopped or is_unknown(context.nodes, alert.about) else status,
            silence=silence_shape(silence, now) if silence else None,
            reading=readings.get(alert.about),
        )
    return shapes


def _current_texts(context: ApiContext) -> dict[str, str]:
    """The counts and levels in a condition's text change. The alert of a rule, device or unit keeps its cause."""
    conditions = context.controller.conditions.all()
    return {item.id: item.text for item in conditions if ":" in item.id and item.kind not in (Kind.RULE, Kind.DEVICE)}


def _with_episode(shown: AlertShape, alert: Alert, log: EpisodeLog) -> AlertShape:
    if not (run := log.run_of(alert)):
        return shown
    episode = run[0]
    return replace(
        shown, episode=episode.id, headline=episode.headline, occurrences=len(run), resolved_at=episode.resolved_at
    )


def _readings(context: ApiContext, shapes: Sequence[AlertShape]) -> dict[str, AlarmReading]:
    readings = {}
    for name in {alert.rule for alert in shapes if alert.rule}:
        unit = context.controller.state.unit(rule_unit(name))
        if unit is None or unit.stage is None or (rule := unit.stage.rule) is None:
            continue
        details = context.alerts.details.get(unit.full_name, {})
        field, limit = rule.threshold
        for alert in shapes:
            if alert.rule == name and not alert.node:
                detail = details.get(alert.key, AlarmDetail(""))
                key = detail.record_key or (None if rule.by else alert.key or None)
                health = context.unit_data.devices.state_of(unit.stage.source, key)
                state = health.state if health else ""
                readings[alert.about] = AlarmReading(
                    unit.stage.source, key, rule.by, detail.field or field, limit, detail.value, detail.at, state
                )
    return readings


def _of_node(alert: AlertShape, node: str) -> AlertShape:
    text, command = with_node_suffix(alert.text, node, ""), f"hw status --node {node}"
    return replace(alert, about=on_node(alert.about, node), text=text, command=command, node=node)


def local_id(context: ApiContext, id: str) -> str:
    """The ID without the name of this node, which links include."""
    return id.removesuffix(f"@{context.alerts.replication.node}")


async def original_id(context: ApiContext, id: str) -> str:
    """The ID of the open alarm that was shown with a redacted key. Other IDs are returned unchanged."""
    if MARK not in unquote(id):
        return id
    redactor = await asyncio.to_thread(context.secrets.redactor)
    ended = (episode.about for episode, _ in context.alerts.episodes.log.ended_unacknowledged())
    matches = [other for other in {*context.controller.state.alerts, *ended} if redactor.identifier(other) == id]
    if len(matches) > 1:
        raise Refused(
            f"cannot choose among {len(matches)} alarms with a redacted key", hint="run `hw alert ls` on the server"
        )
    return next(iter(matches), id)


async def _alarm_on_other_node(context: ApiContext, id: str) -> str:
    """Complete the ID of an alarm with the node on which it is open."""
    remote = (await _with_other_nodes(context, [])).alerts
    known = {*context.controller.state.alerts, *(alert.about for alert in remote)}
    ended = (episode.about for episode, _ in context.alerts.episodes.log.ended_unacknowledged())
    matches = sorted(subject for subject in known if _is_named(split_node(subject)[0], id))
    matches = matches or sorted(subject for subject in ended if _is_named(split_node(subject)[0], id))
    if len(matches) > 1:
        raise Refused(f"cannot choose among the alerts for {id}", hint=f"name one of: {', '.join(matches)}")
    if not matches:
        raise _not_found(id)
    return matches[0]


def _resolve_subject(state: State, name: str, ended: list[str]) -> str:
    """Resolve a name such as `web`, `web.2` or `storage:/var` to the subject of an alert."""
    if name in state.alerts:
        return name
    try:
        unit = unit_of(names.resolve(name, state.instances)[0])
    except Error:
        return _failure_of_device(state, name, ended)
    if unit in state.alerts:
        return unit
    related = [subject for subject in state.alerts if unit in map(unit_of, subject.split(":"))]
    if len(related) > 1:
        raise Refused(f"cannot choose among the alerts for {short(unit)}", hint=f"name one of: {', '.join(related)}")
    if not related:
        raise _not_found(unit)
    return related[0]


def _failure_of_device(state: State, key: str, ended: list[str]) -> str:
    matches = [subject for subject in state.alerts if key and split_device_id(subject)[1] == key]
    matches = matches or [subject for subject in ended if key and split_device_id(subject)[1] == key]
    if len(matches) > 1:
        raise Refused(f"cannot choose among the alerts for {key}", hint=f"name one of: {', '.join(matches)}")
    if not matches:
        raise _not_found(key)
    return matches[0]


def _not_found(subject: str) -> NotFound:
    return NotFound(
        f"cannot find an alert for {short(subject)[:200]}", hint="list alerts with `hw alert ls`", code="no_alert"
    )
