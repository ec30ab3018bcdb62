"""Endpoints for submitting and listing requests, including old ones and those to sessions.

A request becomes an event for the loop, and the response is sent only after its commit, so an acknowledged request is
durable. Resending it with the same ID is idempotent.

Recent requests are in the state. All are in the journal `runtime/system/requests` until they are archived
(`events/archives.py`). Requests to a session are in that session's journal, and are shown in the same form so that a
chain can be followed across both.
"""

import asyncio
import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any, Literal

import msgspec

from headworks import names
from headworks.core.cluster.restart_order import AFTER_NODES
from headworks.core.supervision import operator_requests
from headworks.errors import NotFound, Refused, Unavailable
from headworks.home import Layout
from headworks.host.output.files import was_unit
from headworks.model.cluster.merged_response import MergedResponse
from headworks.model.events import Event, Requested
from headworks.model.limits import REQUEST_ARGS_BYTES_MAX
from headworks.model.search import Search
from headworks.model.state import Now, Request, State, Verb
from headworks.model.supervision import selection
from headworks.model.supervision.selection import Candidates, Selector
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import unpack
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import WAIT_S_MAX, body_of, caller_of, is_set, number
from headworks.system.api.supervision.inputs import input_for
from headworks.system.api.supervision.schedule import scheduled_units
from headworks.system.api.supervision.units import list_units
from headworks.system.journals.process_folders import entries, records
from headworks.system.replicas.guards import guarded
from headworks.system.requests import validate
from headworks.system.requests.request_chain import ID, request_chain
from headworks.system.requests.restart_check import check_restart

COMMIT_S_MAX = 60.0
OLD_MAX = 10_000
BY_CHARS_MAX = 100


class NewRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/requests. `id` is an idempotency key.

    `parent` is the request that caused this one; if this platform does not have it, pass its `ancestors` and `ttl` too.
    The request is abandoned if it has not finished after `deadline_s`. `labels` and `app` filter `targets`, or all
    units if that is empty, like `hw restart --label`. `by` is the user on whose behalf a program such as the console
    sends the request. `{"everything": true}` in `args`, without targets, is the verb's `--all`.
    """

    verb: Verb
    targets: list[str] = []
    id: str | None = None
    args: dict[str, Any] = {}
    parent: str | None = None
    ancestors: list[str] = []
    ttl: int | None = None
    deadline_s: float | None = None
    labels: list[str] = []
    app: str | None = None
    by: str = ""


class Requests(MergedResponse, frozen=True):
    """Response of GET /v1/requests, and of GET /v1/requests/{id} with a single entry."""

    requests: list[Request]
    schema: str = "hw.requests/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Requests], here: str, query: Mapping[str, str]) -> Requests:
        """Merge the nodes' requests by time."""
        return cls(
            sorted((request for response in answers.values() for request in response.requests), key=attrgetter("at"))
        )


class TargetResult(msgspec.Struct, frozen=True):
    """The outcome for one target."""

    instance: str
    status: Literal["open", "done", "failed"]
    text: str


class TargetResults(msgspec.Struct, frozen=True):
    """Response of GET /v1/requests/{id}/targets."""

    targets: list[TargetResult]
    schema: str = "hw.request.targets/1"


class SessionRequest(msgspec.Struct, frozen=True):
    """A request to a session, in the same form as other requests. `args` holds the typed or scheduled `line`."""

    id: str
    args: dict[str, str]
    by: str
    at: float
    status: str
    result: str
    ended_at: float | None
    parent: str | None
    ancestors: list[str]
    ttl: int
    verb: str = "do"
    targets: list[str] = []


@endpoint("GET", "/v1/requests", role="viewer", query=("open", "all", "sessions", "search", "redacted"), anywhere=True)
async def requests(context: ApiContext, http: Http) -> Requests:
    """List requests; `all=1` includes old ones, and `sessions=1` includes requests to sessions.

    The newest comes last.
    """
    by_id: dict[str, Request] = {}
    home, only_open = Path(context.home), is_set(http, "open")
    if is_set(http, "all"):
        by_id.update(await asyncio.to_thread(_old, home / Layout.REQUESTS))
    by_id.update(context.controller.state.requests)
    listed: list[Any] = [candidate for candidate in by_id.values() if candidate.status == "open" or not only_open]
    if is_set(http, "sessions"):
        of_sessions = await asyncio.to_thread(lambda: list(_session_requests(home / Layout.SESSIONS_FOLDER)))
        listed += [candidate for candidate in of_sessions if candidate.status in ("open", "waiting") or not only_open]
    if search := Search(http.query_params.get("search", "")):
        redactor = await redactor_for(context, http)

        def is_found(entry: Any) -> bool:
            text = "\t".join((entry.id, entry.verb, entry.by, entry.status, entry.result or "", *entry.targets))
            return search.finds(redactor.known(text) if redactor else text)

        listed = await asyncio.to_thread(list, filter(is_found, listed))
    return Requests(sorted(listed, key=lambda entry: entry.at))


def _old(directory: Path) -> dict[str, Request]:
    """Return the final state of the newest requests in a journal."""
    by_id: dict[str, Request] = {}
    try:
        for record in records(directory):
            stored = msgspec.json.decode(record.value or b"{}", type=Request)
            by_id.pop(stored.id, None)
            by_id[stored.id] = stored
            if len(by_id) > OLD_MAX:
                del by_id[next(iter(by_id))]
    except NotFound:  # some were archived during the read
        return _old(directory)
    return by_id


def _session_requests(directory: Path) -> Iterator[SessionRequest]:
    for session in directory.glob("*"):
        for entry in entries(session / "requests").values():
            fields = {
                name: entry[name] for name in ("id", "at", "status", "result", "ended_at", "parent", "ancestors", "ttl")
            }
            yield SessionRequest(args={"line": entry["do"]}, by=f"session {session.name}: {entry['by']}", **fields)


async def _from_journals(context: ApiContext, id: str) -> Any:
    """Look up a request that is no longer in the state, or one to a session."""
    stored = await asyncio.to_thread(_find, Path(context.home), id)
    if stored is None:
        hint = "list requests with `hw requests --all`; older ones may be in a rotated log (`hw rotate-events --list`)"
        raise NotFound(f"cannot find the request {id!r}", hint=hint, code="no_such_request")
    return stored


def _find(home: Path, id: str) -> Any:
    sessions = home / Layout.SESSIONS_FOLDER
    if id.partition("-")[0] in [entry.name for entry in sessions.glob("*")]:  # compared, as the ID is untrusted
        return next((stored for stored in _session_requests(sessions) if stored.id == id), None)
    with JournalReader(home / Layout.REQUESTS) as reader:
        for block in reader.backward():
            values = [record.value or b"{}" for batch in block for record in unpack(batch.data)]
            for value in reversed(values):
                if id.encode() in value and (stored := msgspec.json.decode(value, type=Request)).id == id:
                    return stored
    return None


@endpoint("GET", "/v1/requests/{id}", role="viewer", numbers=("wait",), anywhere=True)
async def request(context: ApiContext, http: Http) -> Requests:
    """Get a request; `wait` blocks until it finishes."""
    name = http.path_params["id"]
    wait_s = number(http, "wait", 0, WAIT_S_MAX)
    if (cluster := context.nodes.apps) is not None and (
        cluster_request := await cluster.registry.request(name, wait_s)
    ):
        return Requests([cluster_request])
    current = context.controller.state.requests.get(name)
    if current is None:
        return Requests([await _from_journals(context, name)])
    if wait_s:
        with suppress(TimeoutError):
            await context.controller.until(lambda state: _is_finished(state, name), wait_s)
    return Requests([context.controller.state.requests.get(name, current)])


@endpoint("GET", "/v1/requests/{id}/targets", role="viewer", anywhere=True)
async def target_results(context: ApiContext, http: Http) -> TargetResults:
    """Get the current result for each target of a recent request."""
    name, state = http.path_params["id"], context.controller.state
    if name not in state.requests:
        hint = "details are kept only for recent requests; see `hw requests --all` for older results"
        raise NotFound(f"cannot find the request {name!r}", hint=hint, code="no_such_request")
    results = operator_requests.results(state, state.requests[name])
    return TargetResults([_target_result(target, response) for target, response in results.items()])


def _target_result(target: str, response: tuple[bool, str] | None) -> TargetResult:
    if response is None:
        return TargetResult(target, "open", "")
    return TargetResult(target, "done" if response[0] else "failed", response[1])


def _is_finished(state: State, name: str) -> bool:
    return name not in state.requests or state.requests[name].status != "open"


@endpoint(
    "POST", "/v1/requests", role=("operator", "deployer"), query=("check",), body=NewRequest, status=202, anywhere=True
)
async def ask(context: ApiContext, http: Http) -> Request:
    """Submit a request; `check=1` only validates it."""
    body = await body_of(http, NewRequest)
    name = body.id or f"r-{secrets.token_hex(5)}"
    if not ID.fullmatch(name):
        raise Refused(
            f"cannot use the request ID {name!r}", hint="use 1 to 64 letters, digits, `.`, `-` or `_`", code="bad_id"
        )
    by, state = sanitize_text(body.by) or await caller_of(http), context.controller.state
    if name not in state.requests:
        names.refuse_runs(body.verb, body.targets)
        choice = Selector(tuple(body.labels), body.app)
        everything = bool(body.args.get("everything"))
        if not body.targets and not any(choice) and not everything:
            raise Refused(f"cannot {body.verb}: `targets` is empty")
        if not context.boot_connection.up:
            raise Unavailable(
                "cannot accept requests: the boot process is not responding", hint="start it with `hw up`"
            )
        size_bytes = len(msgspec.json.encode(body.args))
        if size_bytes > REQUEST_ARGS_BYTES_MAX:
            hint = (
                f"the limit is {REQUEST_ARGS_BYTES_MAX} bytes; put large values in a file or the store and pass "
                "the path or key"
            )
            raise Refused(f"cannot accept `args` of {size_bytes} bytes", hint=hint, code="too_large")
        if everything and body.verb in ("pause", "resume"):
            words = _pausable_units(state, body.verb)
        else:
            words = await _selected(context, body, choice) if everything or any(choice) else body.targets
        targets = names.resolve_all(words, state.instances, partial(was_unit, context.home))
        now = context.clock.now()
        limits = {**request_chain(state, body.parent, body.ttl, body.ancestors), "deadline_at": _deadline(body, now)}
        request, run_input = await input_for(
            context, Request(name, body.verb, targets, by, now.wall, body.args, **limits)
        )
        _check_restart_order(context, request)
        validate.check_request(state, request, now)
        await check_restart(context.installation, state, body.verb, targets)
        request = await guarded(context.replicas, request)
        if is_set(http, "check"):
            return request
        if body.verb == "unhold" and context.nodes.apps is not None:
            await context.nodes.apps.share.override_hold(targets)
        state = await committed(context, Requested(request, run_input), lambda state: name in state.requests)
        if body.verb in ("hold", "unhold", "stop", "start", "restart") and context.nodes.apps is not None:
            await context.nodes.apps.share.publish_holds()
    return state.requests[name]


def _check_restart_order(context: ApiContext, request: Request) -> None:
    nodes = request.args.get(AFTER_NODES, [])
    if not isinstance(nodes, list) or not all(node in context.nodes.peers.names for node in nodes):
        raise Refused(f"cannot use `{AFTER_NODES}`: it must be a list of other nodes", code="bad_args")


def sanitize_text(text: str, chars_max: int = BY_CHARS_MAX) -> str:
    """Truncate a client-supplied name or other text, and reduce it to one printable line."""
    return " ".join("".join(char if char.isprintable() else " " for char in text[:chars_max]).split())


def _pausable_units(state: State, verb: str) -> list[str]:
    """Return the units whose schedules or triggers can currently be paused or resumed."""
    paused = {name for name, trigger_state in state.trigger_states.items() if trigger_state.paused_until is not None}
    units = [spec.full_name for spec in scheduled_units(state) if verb == "pause" or spec.full_name in paused]
    if not units:
        reason = "no unit has a schedule or trigger" if verb == "pause" else "no schedule is paused"
        raise NotFound(f"cannot {verb}: {reason}", code="nothing_selected")
    return units


async def _selected(context: ApiContext, body: NewRequest, choice: Selector) -> list[str]:
    snapshot = await context.snapshot()
    units = snapshot.state.spec.units if snapshot.state.spec is not None else {}
    instances = msgspec.to_builtins(list_units(snapshot).units)
    candidates = Candidates(instances, units, snapshot.now.wall, partial(was_unit, context.home))
    targets = selection.targets(body.verb, body.targets, choice, candidates)
    if not targets:
        reason = f"no running service has {choice}" if any(choice) else "no applicable units"
        raise NotFound(f"cannot {body.verb}: {reason}", code="nothing_selected")
    return targets


def _deadline(body: NewRequest, now: Now) -> float | None:
    if body.deadline_s is not None and not body.deadline_s > 0:
        raise Refused("cannot accept a deadline in the past", hint="specify `deadline_s` in seconds from now")
    return None if body.deadline_s is None else now.steady + body.deadline_s


async def committed(context: ApiContext, event: Event, done: Callable[[State], bool]) -> State:
    """Submit an event to the loop, and return the state in which it is committed."""
    validate.check_format(event, context.store.limits)
    try:
        return await context.controller.ask(event, done, COMMIT_S_MAX)
    except TimeoutError:
        hint = "the request may still be accepted; retry with the same ID"
        raise Unavailable(
            "cannot persist the request: the write timed out (the disk may be full)", hint=hint, code="not_committed"
        ) from None
