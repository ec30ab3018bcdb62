"""The world around the platform: the receiver of alerts, heartbeats and records, and the edge node's uplink."""

import asyncio
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from support.endurance.checker import Alert, Copy
from support.relay import Relay

OPEN_ALERTS = ("AlertRaised", "AlertRepeated")


class Receiver(ThreadingHTTPServer):
    """Serves /alerts, /heartbeat and /notices. `notice_status` is the response to records; only 200 keeps them."""

    def __init__(self, log: Callable[[str], None]) -> None:
        super().__init__(("127.0.0.1", 0), _Request)
        self.url, self.log = f"http://127.0.0.1:{self.server_address[1]}", log
        self.alerts: list[Alert] = []
        self.open_alerts: dict[str, Alert] = {}
        self.notices: list[Copy] = []
        self.heartbeats = 0
        self.notice_status = HTTPStatus.OK

    def add_alerts(self, message: dict[str, Any]) -> None:
        for item in message["items"]:
            alert = Alert(item["unit"], item["title"])
            self.log(f"  {item['kind']} {alert.about}: {alert.text}")
            if item["kind"] in OPEN_ALERTS:
                self.alerts.append(alert)
                self.open_alerts[alert.about] = alert
            elif item["kind"] == "AlertSolved":
                self.open_alerts.pop(alert.about, None)

    def handle_error(self, *_: Any) -> None:
        """Clients die in the middle of requests."""


class _Request(BaseHTTPRequestHandler):
    server: Receiver

    def do_GET(self) -> None:
        self.server.heartbeats += 1
        self._respond(HTTPStatus.OK)

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = HTTPStatus.OK if self.path == "/alerts" else self.server.notice_status
        if self.path == "/alerts":
            self.server.add_alerts(body)
        elif status == HTTPStatus.OK:
            self.server.notices += [Copy(record["value"]["id"]) for record in body]
        self._respond(status)

    def _respond(self, status: HTTPStatus) -> None:
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        """Suppress the access log."""


@contextmanager
def receiver(log: Callable[[str], None]) -> Iterator[Receiver]:
    with Receiver(log) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


class Uplink:
    """A relay to a port, in a thread of its own."""

    def __init__(self, goal: int, loop: asyncio.AbstractEventLoop) -> None:
        self._relay, self._loop = Relay(goal), loop
        self.goal, self.port = goal, self._relay.port

    def cut(self, *, silently: bool) -> None:
        """Reset all connections, or let them hang."""
        if silently:
            self._loop.call_soon_threadsafe(self._relay.hold, "requests", "answers")
        else:
            self._loop.call_soon_threadsafe(self._relay.cut)

    def restore(self) -> None:
        self._loop.call_soon_threadsafe(self._relay.restore)

    async def serve(self) -> None:
        server = await asyncio.start_server(self._relay.carry, "127.0.0.1", self.port)
        try:
            await asyncio.Future()
        finally:
            server.close()
            self._relay.cut()


@contextmanager
def uplink(goal: int) -> Iterator[Uplink]:
    runner = asyncio.Runner()
    link = Uplink(goal, runner.get_loop())
    serving = runner.get_loop().create_task(link.serve())

    def run() -> None:
        with runner, suppress(asyncio.CancelledError):
            runner.get_loop().run_until_complete(serving)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield link
    finally:
        runner.get_loop().call_soon_threadsafe(serving.cancel)
        thread.join()
