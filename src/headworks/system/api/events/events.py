"""Events: the platform's history, for `hw events`."""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from operator import attrgetter
from typing import Any
from urllib.parse import unquote

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from headworks import names
from headworks.errors import Error, Refused
from headworks.host.output.files import was_unit
from headworks.model.cluster.alert_copies import AlertCopies
from headworks.model.cluster.merged_response import MergedResponse, int_parameter
from headworks.model.events import HistoryEvent
from headworks.model.search import Search
from headworks.roles import includes
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.events.changes import catch_up
from headworks.system.api.long_poll import long_poll
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import is_set, number
from headworks.system.changes.entries import concerns, is_by, without_variables
from headworks.system.journals.event_history import HistoryEntry

LIMIT = 100  # default
EVENTS_MAX = 100_000
CHANGES_MAX = 10_000
SEE_VARIABLES = ("operator", "deployer")


class EventShape(msgspec.Struct, frozen=True):
    """An event in the platform's history."""

    seq: int
    kind: str
    about: str
    at: float
    text: str
    data: dict[str, Any]
    node: str | UnsetType = UNSET  # set in merged responses


class Events(MergedResponse, frozen=True):
    """Response of GET /v1/events. Pass `next` as `after` to continue.

    `more`: only the newest part of the history was searched, so older matches may exist. A merged response has one
    cursor per node in `next_of`; continue with a separate request to each node.
    """

    events: list[EventShape]
    next: int
    more: bool = False
    next_of: dict[str, int] | UnsetType = UNSET
    schema: str = "hw.events/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Events], here: str, query: Mapping[str, str]) -> Events:
        """Merge the nodes' events by time and keep the newest `limit`."""
        if "after" in query and len(answers) > 1:
            raise Refused(
                "cannot use `after` with several nodes: event numbers are specific to a node",
                hint="query each node separately with the `node` parameter",
            )
        merged = [replace(event, node=node) for node, response in answers.items() for event in response.events]
        limit = int_parameter(query, "limit")
        count = LIMIT if limit is None else limit
        return cls(
            _without_copies(sorted(merged, key=attrgetter("at")))[-count:] if count else [],
            next(iter(answers.values())).next,
            any(response.more for response in answers.values()),
            {node: response.next for node, response in answers.items()},
        )


def _without_copies(events: Iterable[EventShape]) -> list[EventShape]:
    copies = AlertCopies()
    return [item for item in events if not copies.is_copy(str(item.node), item.kind, item.about, item.at, item.data)]


@endpoint(
    "GET",
    "/v1/events",
    role="viewer",
    query=("about*", "kind*", "app", "changes", "by*", "subject*", "search", "redacted"),
    numbers=("after", "limit", "since", "wait"),
    anywhere=True,
)
async def events(context: ApiContext, http: Http) -> Events:
    """List events; `changes=1` lists the change history instead.

    Returns the newest events, or those that follow `after`, waiting up to `wait` seconds for the first. Changes are
    numbered separately, and can be filtered with `by` and `subject`.
    """
    if is_set(http, "changes"):
        return await _changes(context, http)
    query = http.query_params
    limit = int(number(http, "limit", LIMIT, EVENTS_MAX))
    since = number(http, "since", 0, float("inf"))
    kinds, instances = set(query.getlist("kind")), context.controller.state.instances
    subjects = {_resolve_subject(name, instances, context.home) for name in query.getlist("about")}
    # An app's name may also abbreviate a unit, which must not hide the events of the app itself.
    subjects |= {release.app for release in context.controller.state.releases.values()} & set(query.getlist("about"))

    app = query.get("app")
    is_found = await _search_filter(context, http)

    def wanted(note: HistoryEvent) -> bool:
        return (
            (not kinds or note.kind in kinds)
            and note.at >= since
            and (not app or app in (note.about.partition("/")[0], note.data.get("app")))
            and (not subjects or (any(name in note.about for name in subjects) and _matches_subjects(note, subjects)))
            and is_found(note)
        )

    await context.history.wait_until_readable()
    if "after" not in query:
        last_seq = context.history.last_seq
        latest = await context.history.latest(limit, wanted, subjects, since)
        newest = max([last_seq, *(entry.seq for entry in latest)])
        return Events([event_shape(entry) for entry in latest], newest, latest.more)
    after = int(number(http, "after", 0, 2**62))

    async def poll() -> Events:
        last_seq = context.history.last_seq
        following = await context.history.read(after, limit, wanted)
        is_full = bool(following) and len(following) == limit
        newest = following[-1].seq if following else after
        return Events([event_shape(entry) for entry in following], newest if is_full else max(newest, last_seq))

    return await long_poll(context, http, lambda: context.history.grew, poll, lambda response: response.events)


async def _changes(context: ApiContext, http: Http) -> Events:
    query, journal = http.query_params, context.changes.journal
    limit, since = int(number(http, "limit", LIMIT, CHANGES_MAX)), number(http, "since", 0, float("inf"))
    kinds, people, subjects = (query.getlist(name) for name in ("kind", "by", "subject"))
    after = int(number(http, "after", 0, 2**62)) if "after" in query else None
    is_found = await _search_filter(context, http)

    def wanted(event: HistoryEvent) -> bool:
        return (
            (not kinds or event.kind in kinds)
            and event.at >= since
            and query.get("app") in (None, event.data.get("app", ""))
            and (not people or is_by(event, people))
            and (not subjects or concerns(event, subjects))
            and is_found(event)
        )

    def read() -> Events:
        newest = journal.last_seq()
        entries = journal.latest(limit, wanted, since) if after is None else journal.after(after, limit, wanted)
        if entries:
            is_full = after is not None and len(entries) == limit
            newest = entries[-1].seq if is_full else max(newest, entries[-1].seq)
        shapes = [event_shape(entry) for entry in entries]
        if after is None:  # a failure is appended when it is noticed, which may be after later changes
            shapes.sort(key=attrgetter("at"))
        return Events(shapes, newest)

    await catch_up(context)
    poll = partial(asyncio.to_thread, read)
    return await long_poll(context, http, lambda: context.changes.grew, poll, lambda response: response.events)


async def _search_filter(context: ApiContext, http: Http) -> Callable[[HistoryEvent], bool]:
    """The values in a plan are not searched, since some roles may not see them."""
    search = Search(http.query_params.get("search", ""))
    if not search:
        return lambda _: True
    redactor = await redactor_for(context, http)

    def is_found(event: HistoryEvent) -> bool:
        data = event.data
        texts = [event.kind, unquote(event.about), event.text, *data.get("subjects", ())]
        texts += [data.get(name) or "" for name in ("by", "app", "outcome", "error")]
        texts += [setting[name] for setting in data.get("plan", ()) for name in ("subject", "key")]
        text = "\t".join(map(str, texts))
        return search.finds(redactor.known(text) if redactor else text)

    return is_found


def visible_to(http: Http, response: Any) -> Any:
    """Hide the variables in plans from the roles that do not see them in a unit's settings either."""
    grant = grant_of(http)
    if not isinstance(response, Events) or grant is None or any(includes(grant.role, role) for role in SEE_VARIABLES):
        return response
    return replace(response, events=[replace(event, data=without_variables(event.data)) for event in response.events])


def _matches_subjects(note: HistoryEvent, subjects: set[str]) -> bool:
    return not subjects.isdisjoint(names.spellings(note.about))


def _resolve_subject(name: str, known: Iterable[str], home: str) -> str:
    """Resolve a name to a unit or instance. Return it unchanged for removed units and other subjects."""
    try:
        return names.resolve_one(name, known, partial(was_unit, home))
    except Error:
        return name


def event_shape(entry: HistoryEntry) -> EventShape:
    """Convert a history entry to its API representation."""
    note = entry.note
    return EventShape(entry.seq, note.kind, note.about, note.at, note.text, note.data)
