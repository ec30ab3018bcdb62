"""Records every call of a changing endpoint in the change history. Called by the dispatcher, `application.py`."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import msgspec
from starlette.responses import Response

from headworks.config.differences.adopted_topics import newly_declared, with_adoption_risks
from headworks.config.differences.compare import changed_settings
from headworks.config.differences.masking import masked
from headworks.config.known_secrets import redactor_for_plan
from headworks.errors import Conflict, Refused
from headworks.foundation.http_client import ORIGIN_HEADER, REQUEST_KEY_HEADER, SEEN_AT_HEADER
from headworks.foundation.redact import Redactor
from headworks.host.pending_changes import PendingChange
from headworks.model.alarms.controls import TIME_MAX
from headworks.model.changes import ChangeRecord, Origin, SettingChange
from headworks.model.specs import PlatformSpec
from headworks.names import app_of, instance_of
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Endpoint, Http
from headworks.system.api.events.recorded_endpoints import DESCRIPTIONS, NOT_RECORDED, Description
from headworks.system.api.request_body import buffered, caller_of, is_for_units, is_set
from headworks.system.changes.conflicts import intervening
from headworks.system.changes.entries import summary
from headworks.system.changes.recorder import DATA_ACTIONS, UNIT
from headworks.system.processes.actual_topics import actual_topics

REQUEST_OPTIONS = ("again", "at", "first", "last", "reason", "until", "force")  # other `args` may hold data
Route = Callable[[Http], Awaitable[Response]]
_current: ContextVar[ChangeRecord] = ContextVar("change")
_current_call: ContextVar[_Call] = ContextVar("call")


def is_recorded(declared: Endpoint) -> bool:
    """Whether calls of an endpoint are changes. The data traffic of units is not."""
    name = f"{declared.method} {declared.path}"
    return declared.method != "GET" and not is_for_units(declared.path) and name not in NOT_RECORDED


def recorded(context: ApiContext, declared: Endpoint, route: Route) -> Route:
    """Wrap a route, including its access checks, so that its calls are recorded."""

    async def record_call(http: Http) -> Response:
        if "check" in declared.query and is_set(http, "check"):
            return await route(http)
        return await _Call(context, declared, http, await caller_of(http)).run(route)

    return record_call if is_recorded(declared) else route


async def refuse_if_outdated(context: ApiContext, http: Http) -> Http:
    """Raise Conflict if a subject of the change in progress has changed since the caller saw it.

    This may consume the body, so the handler must use the returned request.
    """
    record = _current.get(None)
    if record is None:
        return http
    if SEEN_AT_HEADER in http.headers:
        try:
            seen_at = float(http.headers[SEEN_AT_HEADER])
        except ValueError:
            raise Refused(f"cannot use the header {SEEN_AT_HEADER}: it must be a Unix time") from None
        http, _ = await buffered(http)  # the body names the subjects
        await context.changes.collect()  # the changes of commands that bypass the API
        other = intervening(record, seen_at, [*context.changes.recent, *context.changes.in_progress])
        if other is not None:
            message = f"cannot make this change: {other.by} has acted first, with `{summary(other)}`"
            hint = "nothing was changed; confirm again if you still want it"
            raise Conflict(message, hint=hint, code="changed_meanwhile", seen_at=other.at)
    context.changes.in_progress.append(record)
    return http


async def record_plan(
    context: ApiContext, old: PlatformSpec | None, new: PlatformSpec, *, is_applied: bool = False
) -> list[SettingChange]:
    """Compare two configurations, and attach the redacted result to the change in progress."""
    home = Path(context.home)
    try:
        settings = await asyncio.to_thread(lambda: changed_settings(old, new, redactor_for_plan(home, old, new)))
    except (ValueError, LookupError) as error:  # a spec that no file produced; it must remain possible to replace it
        settings = [SettingChange.missing_plan(type(error).__name__)]
    if not is_applied:
        actual = await actual_topics(context.home, context.broker, newly_declared(old, new))
        settings = with_adoption_risks(settings, actual, new.topics)
    attach_plan(settings)
    return settings


def attach_plan(settings: list[SettingChange]) -> None:
    """Attach redacted settings to the change in progress, if any."""
    if (record := _current.get(None)) is not None:
        record.plan = settings


def attach_details(text: str) -> None:
    """Describe the change in progress, if any, with a fact that its request does not contain."""
    if (record := _current.get(None)) is not None:
        record.details = text


async def take_over_change() -> ChangeRecord:
    """Return the record of the change in progress, which the handler must now store itself."""
    await _current_call.get().stand_down()
    return _current.get()


def attribute(record: ChangeRecord, origin: Origin) -> None:
    """Name the unit or person behind a shared account, which the record then keeps as `account`."""
    name = f"{UNIT}{instance_of(origin.run)}" if origin.run else origin.user
    if name and name != record.by:
        record.account = record.account or record.by
        record.by = name


def origin_in(text: str | bytes) -> Origin:
    """Decode a reported origin. An invalid one must not prevent the change."""
    try:
        return msgspec.json.decode(text, type=Origin)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return Origin()


class _Call:
    """One call. The handler reads the body with its own limits, and this class observes it."""

    def __init__(self, context: ApiContext, declared: Endpoint, http: Http, caller: str) -> None:
        self._changes, self._declared, self._http = context.changes, declared, http
        name = f"{declared.method} {declared.path}"
        self._description = DESCRIPTIONS.get(name, Description(name))
        self._pending = PendingChange(Path(context.home))
        self._is_taken_over = False
        self._body = bytearray()
        self._fields: dict[str, msgspec.Raw] = {}
        self._grant = grant_of(http)
        origin = origin_in(unquote(http.headers.get(ORIGIN_HEADER, "{}")))
        self._record = ChangeRecord(self._pending.id, time.time(), caller, self._description.action, "interrupted")
        self._record.git = origin.git
        self._record.key = http.headers.get(REQUEST_KEY_HEADER, "")
        if self._grant is None:
            attribute(self._record, origin)

    async def run(self, route: Route) -> Response:
        record = self._record
        if record.action in DATA_ACTIONS and (record.by.startswith(UNIT) or self._changes.is_over_limit(record)):
            return await route(self._http)
        self._describe()
        token = _current.set(record)
        _current_call.set(self)
        try:
            if self._declared.body in (None, bytes):
                await self._begin()
                response = await route(self._http)
            else:
                response = await route(Http(self._http.scope, self._receive))
            if not self._is_taken_over and self._conclude(response):
                await self._changes.add(record)
            await asyncio.to_thread(self._pending.discard)
            return response
        finally:
            _current.reset(token)
            self._changes.in_progress = [other for other in self._changes.in_progress if other is not record]
            self._pending.unlock()

    async def stand_down(self) -> None:
        """See `take_over_change`."""
        self._is_taken_over = True
        await asyncio.to_thread(self._pending.discard)

    async def _receive(self) -> Any:
        message = await self._http.receive()
        self._body += message.get("body", b"")
        if message["type"] == "http.request" and not message.get("more_body"):
            self._fields = _fields_of(bytes(self._body))
            self._describe()
            await self._begin()
        return message

    async def _begin(self) -> None:
        if not self._is_preview():
            await asyncio.to_thread(self._pending.begin, msgspec.to_builtins(self._record))

    def _is_preview(self) -> bool:
        return self._declared_field("plan") is True

    def _declared_field(self, name: str) -> Any:
        """A field that the handler reads. A caller must not influence the record with others."""
        return _value(self._fields, name) if name in getattr(self._declared.body, "__struct_fields__", ()) else None

    def _words(self, name: str) -> list[str]:
        if name == "*":
            return list(self._fields)
        value = self._http.query_params.getlist(name) if name in self._declared.query else self._declared_field(name)
        if name.endswith("_at") and isinstance(value, int | float) and 0 <= value <= TIME_MAX:
            return [time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(value))]
        items = value if isinstance(value, list) else [] if value in (None, "", {}) else [value]
        return [item if isinstance(item, str) else msgspec.json.encode(item).decode() for item in items]

    def _describe(self) -> None:
        record, path = self._record, self._http.path_params
        subjects = (word for name in self._description.subjects.split() for word in self._words(name))
        record.subjects = [*path.values(), *subjects]
        if record.action == "alert silence" and record.subjects[1:] and record.subjects[0] == "*":
            del record.subjects[0]  # the labels select the devices
        details = {name: self._words(name) for name in self._description.details.split()}
        record.details = " ".join(f"{name}={','.join(words)}" for name, words in details.items() if words)
        if isinstance(args := self._declared_field("args"), dict):
            record.details = " ".join(filter(None, [record.details, _request_details(args)]))
        record.action = "".join(self._words("verb")) or record.action
        if self._declared.path == "/v1/console/access" and not record.subjects:
            record.action = "console link"
            record.details = ""  # the link has the caller's role, not the requested one
        record.app = (self._grant and self._grant.app) or path.get("app", "")
        if self._grant is None and not record.account:
            attribute(record, Origin("".join(self._words("by"))))

    def _conclude(self, response: Response) -> bool:
        """Take the outcome from the response, and return whether there is a change to record."""
        record, result = self._record, _fields_of(bytes(getattr(response, "body", b"")))
        if self._is_preview():
            return False
        if response.status_code >= 400:
            record.outcome = "refused" if response.status_code < 500 else "failed"
            if _value(result, "code") == "not_committed":  # it may still take effect
                record.outcome = "interrupted"
            record.error = str(_value(result, "message") or "")
            return True
        is_request = "verb" in result
        record.request = str(_value(result, "id" if is_request else "request") or "")
        record.outcome = "accepted" if response.status_code == 202 and record.request else "done"
        if is_request:
            record.id = f"request-{record.request}"  # a retry repeats the request, not the change
            record.subjects = _value(result, "targets") or record.subjects
            apps = {app_of(target) for target in record.subjects}
            record.app = record.app or (apps.pop() if len(apps) == 1 else "")
        if "waves" in result and (release := _value(result, "to")):
            record.details = f"{_value(result, 'from') or '(none)'} → {release} {record.details}".strip()
        is_unchanged = _value(result, "changed") is False or (record.action == "apply" and not record.request)
        return not is_unchanged


def _request_details(args: dict[str, Any]) -> str:
    """The options of a request, then a task's arguments. Known secrets are redacted when the entry is stored."""
    words = [f"{name}={args[name]}" for name in REQUEST_OPTIONS if name in args]
    if isinstance(arguments := args.get("arguments"), list) and arguments:
        words += ["--", masked("", tuple(map(str, arguments)), Redactor([]))]
    return " ".join(words)


def _fields_of(content: bytes) -> dict[str, msgspec.Raw]:
    with suppress(msgspec.MsgspecError, ValueError, RecursionError):
        return msgspec.json.decode(content, type=dict[str, msgspec.Raw])
    return {}


def _value(fields: dict[str, msgspec.Raw], name: str) -> Any:
    with suppress(KeyError, msgspec.MsgspecError, ValueError, RecursionError):
        return msgspec.json.decode(fields[name])
    return None
