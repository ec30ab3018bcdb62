"""The console as one ASGI application: static files, login, the API proxy and live updates.

| path | method | |
|---|---|---|
| `./`, `NAME.js` … | GET | the page; it contains only the current user, so it needs no login |
| `session` | GET, POST, DELETE | the current user; log in with a link or token; log out |
| `api/v1/…` | GET, POST | proxied to the platform API (`platform_calls.py`) |
| `api/v1/reports`, `…/NAME.csv` … | GET | the list of reports, and one as a file (`reports.py`) |
| `reports`, `reports/NAME.csv` … | GET | the same for the page; `NAME.view` streams the progress and the latest rows |
| `names` | GET | the names of all units that match `filter`, `show` and `node`, as in the unit list |
| `download/NAME` | GET | all output of a unit; `times=1` adds timestamps |
| `chart` | GET | the downsampled series for the JSON in `request` (`charts.py`) |
| `signals` | GET | the signals that match `search`, or those in the JSON of `signals` (`signals.py`) |
| `alerts` | GET | a page of the alert list for the JSON in `query` (`alert_list.py`) |
| `preview` | POST | sample the output of `stage`, or with `input` its source (`commands.py`) |
| `zones` | GET | the selectable time zones; the page stores the choice in the `zone` cookie |
| `status` | GET | the status page, which other pages may embed in a frame (`status_page.py`) |
| `live` | WebSocket | live updates (`tab.py`) |

All URLs are relative, so a reverse proxy can publish the console under any path.
"""

import asyncio
import socket
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import msgspec
from starlette.applications import Starlette
from starlette.requests import HTTPConnection, Request
from starlette.responses import Response
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket, WebSocketDisconnect

import headworks
from headworks.client import Client
from headworks.client.find_home import shown_name
from headworks.console import output, platform_calls, reports
from headworks.console.alert_list import AlertQuery
from headworks.console.authentication import Visitor, Visitors
from headworks.console.browser_names import browser_name
from headworks.console.changes import Changes
from headworks.console.charts import ChartProcess
from headworks.console.commands import Commands
from headworks.console.error_responses import fault
from headworks.console.pages import INDEX, Pages
from headworks.console.secret_filter import SecretFilter
from headworks.console.settings import Settings, clocks, zones_to_choose
from headworks.console.signals import find_signals
from headworks.console.status_page import StatusPage
from headworks.console.tab import Tab
from headworks.errors import Denied, Error, NotFound, Refused
from headworks.foundation.http_client import with_query
from headworks.foundation.http_server import json_response
from headworks.foundation.redact import digest_of
from headworks.model.limits import CONSOLE_SESSION_S
from headworks.model.signals.catalog import parse_query
from headworks.model.supervision.unit_list import UnitQuery, select
from headworks.names import EVERY
from headworks.roles import INCLUDED_ROLES

TABS_MAX = 200
AUTH_TIMEOUT_S = 0.5  # after this, the page is served without its user, and requests `session` itself
Handler = Callable[[Request], Awaitable[Response]]


class Application:
    """The console's request handlers."""

    def __init__(self, client: Client, settings: Settings) -> None:
        self._client = client
        self._visitors = Visitors(client, settings)
        self._secrets = SecretFilter(client)
        self._changes = Changes(client, self._secrets)
        self._responses = platform_calls.SharedAnswers(client)
        self._pages = Pages()
        self._is_public = bool(settings.frames)
        self._zone = settings.zone or settings.platform_zone
        self._is_zone_fixed = bool(settings.zone)
        self._platform_zone = settings.platform_zone
        self._charts = ChartProcess(client.home, settings.platform_zone)
        self._reports = reports.Reports(self._visitors, self._charts, self._secrets)
        self._status = StatusPage(client, settings.frames, self._zone)
        self._commands = Commands(client.home, self._secrets)
        self._tabs = 0

    def asgi(self) -> Starlette:
        """Build the application, without the guard."""
        routes: list[Any] = [
            Route("/session", _with_error_responses(self.session), methods=["GET"]),
            Route("/session", _with_error_responses(self.log_in), methods=["POST"]),
            Route("/session", _with_error_responses(self.log_out), methods=["DELETE"]),
            *(Route(path, self._reports.respond, methods=["GET"]) for path in reports.PATHS),
            Route("/api/{path:path}", _with_error_responses(self.read), methods=["GET"]),
            Route("/api/{path:path}", _with_error_responses(self.change), methods=["POST"]),
            Route("/download/{name:path}", _with_error_responses(self.download), methods=["GET"]),
            Route("/names", _with_error_responses(self.names), methods=["GET"]),
            Route("/chart", _with_error_responses(self.chart), methods=["GET"]),
            Route("/signals", _with_error_responses(self.signals), methods=["GET"]),
            Route("/alerts", _with_error_responses(self.alerts), methods=["GET"]),
            Route("/preview", _with_error_responses(self.preview), methods=["POST"]),
            Route("/zones", _with_error_responses(self.zones), methods=["GET"]),
            Route("/status", _with_error_responses(self.status), methods=["GET"]),
            WebSocketRoute("/live", self.live),
            Route("/{path:path}", _with_error_responses(self.page), methods=["GET"]),
        ]
        return Starlette(routes=routes, exception_handlers={404: _no_such_page, 405: _no_such_method})

    async def page(self, http: Request) -> Response:
        """Serve a static file. The index page does not wait for an unavailable platform."""
        if http.path_params["path"] not in ("", INDEX):
            return self._pages.answer(http)
        try:
            async with asyncio.timeout(AUTH_TIMEOUT_S):
                visitor = await self._visitors.authenticate(http)
        except Error, TimeoutError:
            return self._pages.index(http, b"")
        self._changes.start()  # the page is about to connect to `live`
        return self._pages.index(http, msgspec.json.encode(self._hello(visitor, http)))

    async def session(self, http: Request) -> Response:
        """Return the current user."""
        visitor = await self._visitors.authenticate(http)
        self._changes.start()  # the page is about to connect to `live`
        return json_response(self._hello(visitor, http))

    async def log_in(self, http: Request) -> Response:
        """Open a session. Its secret is only in the cookie, which scripts cannot read."""
        body = await platform_calls.body_of(http)
        secret = {"secret": str(body.get("secret", "")), "browser": browser_name(http.headers.get("user-agent", ""))}
        session = await asyncio.to_thread(self._client.call, "POST", "/v1/console/sessions", secret)
        access = session["access"]
        response = json_response(self._hello(Visitor(access["name"], access["role"]), http))
        is_https = http.headers.get("origin", "").startswith("https:")
        response.set_cookie(  # no path: it defaults to that of the URL as the browser sees it
            self._visitors.cookie(http), session["secret"], max_age=CONSOLE_SESSION_S, path=None, secure=is_https,
            httponly=True, samesite="strict",
        )  # fmt: skip
        return response

    async def log_out(self, http: Request) -> Response:
        """End the session of this browser."""
        secret = self._visitors.secret_in(http)
        if secret:
            await asyncio.to_thread(self._client.call, "DELETE", f"/v1/console/sessions/{digest_of(secret)}")
            self._visitors.forget(secret)
        response = json_response({})
        response.delete_cookie(self._visitors.cookie(http), path=None, httponly=True, samesite="strict")  # type: ignore[arg-type]
        return response

    async def read(self, http: Request) -> Response:
        """Proxy a read request to the platform."""
        response = await platform_calls.read(self._responses, self._secrets, http, await self._visitors.identify(http))
        await self._visitors.identify(http)  # a revocation during the request yields status 401
        return response

    async def names(self, http: Request) -> Response:
        """Return the names of the matching units, including those on unreachable nodes."""
        await self._visitors.authenticate(http)
        params = http.query_params
        query, node = UnitQuery(params.get("filter", ""), params.get("show", "all")), params.get("node", "")
        query.check()
        if self._changes.is_known:
            return json_response({"names": [unit.name for unit in select(self._changes.units_on(node), query)[0]]})
        api_query = {"names": 1, "redacted": 1, "filter": query.filter, "show": query.show, "node": node or EVERY}
        listing = await asyncio.to_thread(lambda: self._client.call("GET", with_query("/v1/units", api_query)))
        return json_response({"names": listing["names"]})

    async def download(self, http: Request) -> Response:
        """Serve a unit's output as a file."""
        await self._visitors.authenticate(http)
        return await output.download(self._client, self._secrets, http, self._zone_of(http))

    async def chart(self, http: Request) -> Response:
        """Return the series of a topic or an archive."""
        await self._visitors.authenticate(http)
        status, body = await self._charts.ask(http.query_params.get("request", ""))
        await self._secrets.refresh()
        return Response(self._secrets.body(body), status, media_type="application/json")

    async def signals(self, http: Request) -> Response:
        """Search or look up signals."""
        await self._visitors.authenticate(http)
        params = http.query_params
        query = parse_query(params.get("search", ""), params.get("limit"), params.get("signals"))
        body = msgspec.json.encode(await find_signals(self._responses, self._charts, query))
        await self._secrets.refresh()
        return Response(self._secrets.body(body), media_type="application/json")

    async def zones(self, http: Request) -> Response:
        """Return the selectable time zones and the default."""
        await self._visitors.authenticate(http)
        return json_response({"default": self._zone, "zones": () if self._is_zone_fixed else zones_to_choose()})

    async def status(self, http: Request) -> Response:
        """Serve the status page. It needs no login if framing is allowed, since cross-site frames get no cookies."""
        if not self._is_public:
            await self._visitors.authenticate(http)
        return await self._status.answer()

    async def change(self, http: Request) -> Response:
        """Proxy a change to the platform."""
        _require_origin(http)
        return await platform_calls.change(self._client, http, await self._visitors.identify(http))

    async def preview(self, http: Request) -> Response:
        """Sample the records of a stage. That may contact devices or run its program, so viewers may not."""
        platform_calls.require_operator(await self._authenticate_with_origin(http))
        body = await platform_calls.body_of(http)
        text = await self._commands.preview(body.get("stage"), of_input=body.get("input") is True)
        return json_response({"text": text})

    async def alerts(self, http: Request) -> Response:
        """Return a page of the alert list."""
        await self._visitors.authenticate(http)
        try:
            query = msgspec.json.decode(http.query_params.get("query", "{}"), type=AlertQuery)
        except (msgspec.DecodeError, RecursionError) as error:
            raise Refused(f"cannot list the alerts: {error}") from None
        return json_response(await self._changes.alerts.page(query))

    async def live(self, line: WebSocket) -> None:
        """Push updates until the tab is closed."""
        try:
            visitor = await self._authenticate_with_origin(line)
        except Error:
            await line.close(1008)
            return
        if self._tabs >= TABS_MAX:
            await line.close(1013)
            return
        self._tabs += 1
        ending = asyncio.create_task(self._close_with_session(line))
        try:
            await Tab(line, self._changes, self._hello(visitor, line)).run()
        finally:
            ending.cancel()
            self._tabs -= 1

    async def _authenticate_with_origin(self, http: HTTPConnection) -> Visitor:
        _require_origin(http)
        return await self._visitors.authenticate(http)

    async def _close_with_session(self, websocket: WebSocket) -> None:
        """Close the WebSocket once its user has logged out or the token has been removed."""
        await self._visitors.until_ended(websocket)
        with suppress(WebSocketDisconnect, RuntimeError, OSError):
            await websocket.close(1008)

    def _zone_of(self, http: HTTPConnection) -> str:
        """Return the time zone in which this browser shows times."""
        chosen = http.cookies.get("zone", "")
        return chosen if chosen and not self._is_zone_fixed and chosen in zones_to_choose() else self._zone

    def _hello(self, visitor: Visitor, http: HTTPConnection) -> dict[str, Any]:
        zone = self._zone_of(http)
        version = f"{headworks.__version__} {self._pages.digest}"
        return {
            "name": visitor.name,
            "role": visitor.role,
            "roles": INCLUDED_ROLES.get(visitor.role, ()),
            "is_vouched_for": visitor.credential.startswith("proxy."),  # only the proxy can log this user out
            "version": version,
            "zone": zone,
            "zone_fixed": self._is_zone_fixed,
            "platform_zone": self._platform_zone,
            "clocks": clocks(zone, time.time()),
            "platform": shown_name(self._client.home),
            "host": socket.gethostname(),
        }


def _require_origin(http: HTTPConnection) -> None:
    """Browsers must send `Origin`, which the guard has checked, and programs a token."""
    if "origin" not in http.headers and "authorization" not in http.headers:
        raise Denied("cannot verify the origin of this request", code="bad_origin")


def _with_error_responses(handler: Handler) -> Handler:
    """Wrap a handler so that its errors become error responses."""

    async def wrapper(http: Request) -> Response:
        try:
            return await handler(http)
        except Error as error:
            return fault(error)

    return wrapper


async def _no_such_page(http: Request, _: Exception) -> Response:
    return fault(NotFound(f"cannot find {http.url.path[:200]}", code="no_such_page"))


async def _no_such_method(http: Request, error: Exception) -> Response:
    response = fault(NotFound(f"cannot {http.method} {http.url.path[:200]}", code="no_such_method"))
    response.status_code = 405
    response.headers.update(getattr(error, "headers", None) or {})
    return response
