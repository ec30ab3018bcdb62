"""Synchronous client for the platform API.

    client = Client(find_home())
    client.units()                                  # {"schema": "hw.ps/1", "units": […]}
    request = client.ask("restart", ["web"])        # recorded before it is carried out
    client.request(request["id"], wait_s=30)        # waits up to 30 s for completion

Methods return API responses as dictionaries and raise the exceptions in `headworks.errors`. The package imports only
the standard library, so that `hw ps` can finish within 150 ms.

While the system process is unavailable, `units`, `platform` and `health` fall back to the boot process and local files,
and give the reason in the field `stale`. Other requests wait up to `away_s` seconds and then raise Unavailable.

Read next: `calls.py`, `boot.py`, `offline.py`, `find_home.py` (platform selection).
"""

import json
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, cast
from urllib.parse import quote

lazy from msgspec import to_builtins
lazy from msgspec.structs import replace

from headworks.client import find_home
from headworks.client.calls import exchange
from headworks.client.responses import (
    Config,
    Events,
    HealthReport,
    LogPart,
    Next,
    NodeList,
    Platform,
    Request,
    Requests,
    UnitDetail,
    Units,
    UnitShape,
    Why,
    WriteResponse,
)
from headworks.errors import Corrupt, Unavailable, from_dict
from headworks.foundation.http_client import with_query
from headworks.home import Layout
from headworks.names import EVERY, is_instance, named_run, on_node, split_node
lazy from headworks.client.node_output import all_lines
lazy from headworks.client.offline import platform, reason_of, unavailable_reason, units
lazy from headworks.client.offline_health import health
lazy from headworks.client.writes import send_write
lazy from headworks.foundation.redact import Redactor
lazy from headworks.host.output.files import has_directory, instances, was_unit
lazy from headworks.host.output.lines import Line
lazy from headworks.host.output.pages import LogRange, part_query, read_part
lazy from headworks.host.output.reader import LogQuery, ReadBudget, read_logs
lazy from headworks.host.output.removed_units import resolve_with_removed
lazy from headworks.host.output.search import search

__all__ = ["ANY_BYTES", "CHANGE_S", "Answer", "Client", "find_home"]

Answer = dict[str, Any]
READ_S = 10.0  # a system process that is silent for this long counts as unavailable
REMOTE_S = 30.0  # added for a request to one other node, which may have a slow link
CHANGE_S = 60.0
SHORT_S = 3.0  # minimum wait for a starting process, even if the caller does not wait
NOTICE_DELAY_S = 3.0  # delay before the reason for waiting is reported
UNIT_S = 0.05  # added per unit of a new configuration, for slow or busy machines
OUTAGE_TIMEOUT_S = 60.0  # how long a command waits for an unavailable system process
RETRY_S = 0.1
ANY_BYTES = "surrogateescape"  # Python's error handler for arguments that are not valid UTF-8
IDEMPOTENT_PATHS = ("/v1/requests", "/v1/topics", "/v1/values", "/v1/store/")  # idempotent: by ID, or last write wins


class Client:
    """Client for the platform in a home directory.

    `tell` is called at most once per request with the reason for a delay. `node` directs queries to one node of a
    cluster, or to all of them with `every`.
    """

    def __init__(
        self,
        home: str | Path,
        *,
        read_s: float = READ_S,
        away_s: float = 0.0,
        tell: Callable[[Unavailable], object] = lambda reason: None,
        node: str | None = None,
    ) -> None:
        self.home, self.node = Path(home), node
        self._read_timeout_s, self._outage_s, self._notify = read_s, away_s, tell

    def with_nodes_of(self, names: Iterable[str]) -> Client:
        """Return a client that also covers the nodes of these instances."""
        nodes = {split_node(name)[1] for name in names} - {""}
        return (
            Client(self.home, read_s=self._read_timeout_s, away_s=self._outage_s, tell=self._notify, node=EVERY)
            if nodes
            else self
        )

    def at_once(self) -> Client:
        """Return a client that fails immediately if the system process is unavailable."""
        return Client(self.home, read_s=self._read_timeout_s, node=self.node)

    def call(
        self, method: str, target: str, body: Any = None, *, timeout_s: float | None = None, **query: Any
    ) -> Answer:
        """Send an API request and return the decoded response. Query parameters that are None are omitted."""
        if method == "GET" and self.node is not None:
            query.setdefault("node", self.node)
        payload = None if body is None else json.dumps(body).encode()
        target = with_query(target, query)
        if query.get("node") not in (None, EVERY) or "@" in target or "%40" in target:
            timeout_s = (timeout_s or self._read_timeout_s) + REMOTE_S
        status, received = self.exchange(method, target, payload, timeout_s=timeout_s)
        try:
            response = json.loads(received) if received else {}
        except ValueError as error:
            raise Corrupt(f"cannot parse the platform's response (HTTP {status})") from error
        if status >= 400:
            refusal = from_dict(response.get("error", response) if isinstance(response, dict) else {})
            if refusal.code == "no_such_call":
                refusal.hint += "; if the system process runs older code, run `hw self-update --installed`"
            raise refusal
        return response if isinstance(response, dict) else {"items": response}

    def fetch[Shape: Mapping[str, Any]](
        self, shape: type[Shape], method: str, target: str, body: Any = None, **options: Any
    ) -> Shape:
        """Like `call`, with the endpoint's type from `responses.py`. The response is not validated or converted."""
        return cast(Shape, self.call(method, target, body, **options))

    def exchange(
        self,
        method: str,
        target: str,
        body: bytes | None = None,
        *,
        timeout_s: float | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> tuple[int, bytes]:
        """Return the status and body of a request. If it may have taken effect, it is retried only if idempotent."""
        system_wait, path = SystemWait(self.home, self._outage_s, self._notify), str(self.home / Layout.SYSTEM_SOCKET)
        read_s = timeout_s or self._read_timeout_s
        while True:
            try:
                return exchange(
                    path, method, target, body or b"", timeout_s=read_s, is_away=system_wait.silent, headers=headers
                )
            except Unavailable as error:
                is_unsafe = method != "GET" and not target.startswith(IDEMPOTENT_PATHS)
                if system_wait.over or (is_unsafe and "unsent" not in error.detail):
                    raise
                system_wait.refused(error)
            time.sleep(RETRY_S)

    # -- queries

    def node_addresses(self) -> dict[str, str]:
        """Return the address at which this machine reaches each node."""
        nodes = self.fetch(NodeList, "GET", "/v1/nodes", node=None)["nodes"]
        return {node["name"]: node.get("tunnel") or node["address"] for node in nodes}

    def platform(self) -> Platform:
        """Return the platform summary (`hw.status/1`)."""
        try:
            return self.at_once().fetch(Platform, "GET", "/v1/platform")
        except Unavailable as error:
            return cast(Platform, platform(self.home, reason_of(error)))

    def units(self) -> Units:
        """Return the desired and actual state of all instances (`hw.ps/1`)."""
        try:
            return self.at_once().fetch(Units, "GET", "/v1/units")
        except Unavailable as error:
            if self.node not in (None, EVERY):
                raise
            return cast(Units, units(self.home, reason_of(error)))

    def units_or_none(self) -> Units | None:
        """Like `units`, but return None if the platform is not running."""
        try:
            return self.units()
        except Unavailable:
            return None

    def names(self) -> list[str]:
        """Return the full names of all instances.

        Only a client that cannot wait falls back to the boot process, which lacks instances that have never run.
        """
        try:
            response = self.fetch(Units, "GET", "/v1/units", names=1)
        except Unavailable:
            if self._outage_s:
                raise
            response = self.units()
        return response.get("names") or [name_of(unit) for unit in response["units"]]

    def resolve(self, *words: str) -> list[str]:
        """Expand abbreviations to full instance names. Raises NotFound or Refused."""
        response = self.fetch(Units, "GET", "/v1/units", names=1, name=words)
        return list(response["names"])

    def unit(self, name: str) -> UnitDetail:
        """Return a unit and its instances (`hw.unit/1`)."""
        return self.fetch(UnitDetail, "GET", f"/v1/units/{quote(name, errors=ANY_BYTES)}")

    def why(self, name: str) -> Why:
        """Explain the state of an instance (`hw.why/1`)."""
        return self.fetch(Why, "GET", f"/v1/why/{quote(name, errors=ANY_BYTES)}")

    def health(self, *, part: str | None = None, at: float | None = None, everything: bool = False) -> HealthReport:
        """Return the health report (`hw.health/1`). `at` selects a past time; `everything` includes all units."""
        client = self if at is not None else self.at_once()
        try:
            return client.fetch(HealthReport, "GET", "/v1/health", part=part, at=at, all=1 if everything else None)
        except Unavailable as error:
            if at is not None:
                raise
            return cast(HealthReport, health(self.home, reason_of(error), part))

    def events(self, *, wait_s: float | None = None, **query: Any) -> Events:
        """Return events (`hw.events/1`), waiting up to `wait_s` for new ones.

        Query parameters: after, limit, about, kind, since.
        """
        return self.fetch(
            Events, "GET", "/v1/events", wait=wait_s, timeout_s=self._read_timeout_s + (wait_s or 0), **query
        )

    def requests(self, *, only_open: bool = False, old_too: bool = False, of_sessions: bool = False) -> Requests:
        """Return change requests (`hw.requests/1`), optionally including old and session requests."""
        flags = {"open": only_open, "all": old_too, "sessions": of_sessions}
        return self.fetch(Requests, "GET", "/v1/requests", **{name: 1 for name, given in flags.items() if given})

    def next(self, name: str | None = None, count: int | None = None, **query: Any) -> Next:
        """Return upcoming scheduled runs (`hw.next/1`). Query parameters: since, until, suppressed."""
        return self.fetch(Next, "GET", "/v1/next", name=name, count=count, **query)

    def config(self, *, everything: bool = False) -> Config:
        """Return the applied configuration (`hw.config/1`). `everything` includes deployed apps."""
        return self.fetch(Config, "GET", "/v1/config", all=1 if everything else None)

    def statistics(self) -> Answer:
        """Return the internal counters of the system process."""
        return self.call("GET", "/v1/debug/state")

    def logs(self, names: Sequence[str] = (), **filters: Any) -> Iterator[Line]:
        """Read log lines in chronological order, even if the platform is down. `filters` takes `LogQuery` fields."""
        selected = self._resolve_for_output(names) if names else ()
        filters["run"] = filters.get("run") or named_run(names, selected)
        return read_logs(self.home, selected, LogQuery(**filters))

    def _resolve_for_output(self, words: Sequence[str]) -> tuple[str, ...]:
        """Resolve names to the instances whose logs to read, even if the platform is down."""
        try:
            current = self.at_once().resolve() or self.names()
        except Unavailable:
            current = instances(self.home)
        return resolve_with_removed(self.home, words, current)

    def _expand(self, name: str) -> tuple[str, ...]:
        """Like `_resolve_for_output`, for one name. A full instance name needs no request, and may have no logs."""
        if is_instance(name) and (has_directory(self.home, name) or not was_unit(self.home, name)):
            return (name,)
        return self._resolve_for_output([name])

    def log_part(
        self,
        instance: str,
        *,
        find: str = "",
        stream: str = "",
        level: str = "",
        redact: Redactor | None = None,
        **position: Any,
    ) -> LogPart:
        """Read a page of an instance's log (`hw.log_part/1`).

        Like `GET /v1/logs/{name}`, but reads the files directly to keep load off the system process. `redact` removes
        secrets first. `position` takes before, after, since and limit.
        """
        if "@" in instance:
            query = {"find": find or None, "stream": stream or None, "level": level or None, **position}
            query["redacted"] = 1  # secrets never leave a node, so a remote search must not match them either
            return self.fetch(LogPart, "GET", f"/v1/logs/{quote(instance, errors=ANY_BYTES)}", None, node=None, **query)
        instance = self._expand(instance)[0]
        page: LogPart = to_builtins(
            read_part(self.home, instance, part_query(find, stream, level, redact), LogRange(**position))
        )
        return page

    def search_logs(
        self,
        names: Sequence[str],
        *,
        find: str = "",
        stream: str = "",
        level: str = "",
        redact: Redactor | None = None,
        **position: Any,
    ) -> Answer:
        """Return the newest matching lines of each instance (`hw.log_search/1`).

        Like `GET /v1/search`, but reads the files directly. `position` takes cursor and limit.
        """
        selected = {instance for name in names for instance in self._expand(name)}
        matches = search(self.home, selected, part_query(find, stream, level, redact), **position)
        return dict(to_builtins(matches))

    def log_lines(
        self, instance: str, *, find: str = "", stream: str = "", level: str = "", redact: Redactor | None = None
    ) -> Iterator[bytes]:
        """Read all matching log lines of an instance, without line terminators."""
        return (
            data for _, data in self.timed_log_lines(instance, find=find, stream=stream, level=level, redact=redact)
        )

    def timed_log_lines(
        self, instance: str, *, find: str = "", stream: str = "", level: str = "", redact: Redactor | None = None
    ) -> Iterator[tuple[float, bytes]]:
        """Like `log_lines`, with the arrival time of each line."""
        query = part_query(find, stream, level, redact)
        if "@" in instance:
            addresses = self.node_addresses()
            lines = all_lines(self.home, instance, addresses, find=find, stream=stream or None, level=level or None)
        else:
            lines = read_logs(self.home, self._expand(instance)[:1], replace(query, effort=ReadBudget(), unread=True))
        for line in lines:
            yield line.at, query.shown(line).data

    # -- changes

    def ask(
        self, verb: str, targets: Sequence[str], *, id: str | None = None, node: str | None = None, **args: Any
    ) -> Request:
        """Submit a change request. It is durable on return and is carried out asynchronously.

        `id` is an idempotency key; the response contains the ID to use afterwards. `node` is the node for names without
        `@`. `args` may include `labels` and `app` to select units.
        """
        selectors: Answer = {name: args.pop(name) for name in ("labels", "app") if name in args}
        request = {"id": id or os.urandom(6).hex(), "verb": verb, "targets": list(targets), "args": args, **selectors}
        body = {**request, **request_chain(os.environ.get("HEADWORKS_REQUEST", ""))}
        return request_of(self.fetch(Request, "POST", "/v1/requests", body, timeout_s=CHANGE_S, node=node))

    def request(self, id: str, *, wait_s: float | None = None) -> Request:
        """Return a request, waiting up to `wait_s` for it to complete."""
        return request_of(
            self.fetch(
                Requests,
                "GET",
                f"/v1/requests/{quote(id, errors=ANY_BYTES)}",
                wait=wait_s,
                timeout_s=self._read_timeout_s + (wait_s or 0),
            )
        )

    def write(
        self,
        device: str,
        field: str,
        value: bool | float | str,
        *,
        expect: bool | float | str | None = None,
        note: str = "",
        stage: str = "",
    ) -> WriteResponse:
        """Write a field of a device on the client's `node`, at most once and within five seconds (`hw.write/1`).

        Check the response's `outcome`: `confirmed`, `refused`, `accepted` or `unknown`. An exception means that the
        request was invalid or not authorised, and was not sent.
        """
        request = {"device": device, "field": field, "value": value, "expect": expect, "note": note, "stage": stage}
        return send_write(self.home, {**request, "node": self.node or ""})

    def apply(self, spec: Any, *, by: str = "", allow_deletion: bool = False, **expect: str | None) -> Config:
        """Atomically apply a configuration, given as a `PlatformSpec` in built-in types.

        Raises Conflict if `expect` is given and differs from the applied digest; None expects no configuration.
        Raises Refused if the change deletes stored data, unless `allow_deletion` is set.
        """
        body = {**new_config(spec, by), **expect}
        path = "/v1/config?allow_deletion=1" if allow_deletion else "/v1/config"
        return self.fetch(Config, "PUT", path, body, timeout_s=CHANGE_S + UNIT_S * len(spec.get("units", ())))


def new_config(spec: Any, by: str) -> Answer:
    """Build the request body that applies a configuration."""
    return {"spec": spec, "by": by, **request_chain(os.environ.get("HEADWORKS_REQUEST", ""))}


def request_chain(chain: str) -> Answer:
    """Return the fields that link a request to its parent.

    `HEADWORKS_REQUEST` holds the parent's ID, the remaining chain length and the parent's ancestors.
    """
    id, *rest = chain.split() or [""]
    return {"parent": id, "ttl": int(rest[0]), "ancestors": rest[1:]} if rest and _is_number(rest[0]) else {}


def _is_number(word: str) -> bool:
    return word.removeprefix("-").isdecimal()


def name_of(unit: UnitShape) -> str:
    """Return the full instance name of a `hw.ps/1` entry."""
    number = unit.get("instance")
    name = f"{unit['app']}/{unit['name']}" + (f".{number}" if number is not None else "")
    return name if unit.get("here", True) else on_node(name, unit["node"])


def request_of(response: Mapping[str, Any]) -> Request:
    """Extract the single request from a `hw.requests/1` or `hw.request/1` response."""
    listed = response.get("requests")
    return cast(Request, listed[0] if isinstance(listed, list) else response)


class SystemWait:
    """Waits up to `away_s` for an unavailable system process, and calls `tell` once if the wait is long."""

    def __init__(self, home: Path, away_s: float, tell: Callable[[Unavailable], object]) -> None:
        self._home, self._outage_s, self._notify = home, away_s, tell
        self._began = time.monotonic()
        self._has_reported = False
        self.over = False  # the wait has ended with an error

    def refused(self, error: Unavailable) -> None:
        """Wait until a failed request can be retried, or raise the cause of the failure."""
        self._wait(*unavailable_reason(self._home, error))

    def silent(self) -> bool:
        """Return whether a silent system process is still starting. Raises the cause if waiting cannot help."""
        error = Unavailable("cannot get a response from the platform yet")
        reason, may_recover = unavailable_reason(self._home, error)
        if reason is error:
            return False
        self._wait(reason, may_recover)
        return True

    def _wait(self, reason: Unavailable, may_recover: bool) -> None:
        wait_s = max(self._outage_s, SHORT_S if reason.detail.get("soon") else 0.0)
        waited_s = time.monotonic() - self._began
        if not may_recover or waited_s >= wait_s:
            self.over = True
            raise reason from None
        if waited_s >= NOTICE_DELAY_S and not self._has_reported:
            self._has_reported = True
            self._notify(reason)
