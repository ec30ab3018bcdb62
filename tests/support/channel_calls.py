"""A unit, run by `answers.py`, that sends every request and message in docs/reference/unit-api.md.

It prints each request and its response as a line of JSON. It imports nothing from Headworks, so it works unchanged with
every version.
"""

import json
import os
import socket
from http.client import HTTPConnection
from typing import Any

from websockets.sync.client import ClientConnection, unix_connect

WAIT_S = 60
TABLE = "/v1/self/shared/menu"
CALLS: tuple[tuple[str, str, Any], ...] = (
    ("GET", "/v1/self", None),
    ("POST", "/v1/self/ready", None),
    ("POST", "/v1/self/status", "at work"),
    ("POST", "/v1/self/health", {"ok": True, "detail": "fine"}),
    ("POST", "/v1/self/reports?id=one", "all well"),
    ("GET", "/v1/self/reports", None),
    ("GET", "/v1/self/topics", None),
    ("PUT", "/v1/self/values", {"own.level": 1.62, "own.flow": {"value": 0, "at": 1789.5, "quality": "bad"}}),
    ("GET", "/v1/self/values?name=own.*", None),
    ("PUT", TABLE, {"headers": ["name"], "max_records": 100}),
    ("PUT", TABLE, {"headers": ["other"], "expect": 7}),
    ("POST", f"{TABLE}?id=one", {"name": "Stout"}),
    ("POST", TABLE, {"wrong": 1}),
    ("POST", f"{TABLE}/1/lock?for=10", None),
    ("PUT", f"{TABLE}/1", {"name": "Porter"}),
    ("GET", f"{TABLE}/1", None),
    ("GET", f"{TABLE}?after=0&limit=5&wait=1s&app=main", None),
    ("DELETE", f"{TABLE}/1/lock", None),
    ("GET", f"{TABLE}/9", None),
    ("GET", "/v1/self/shared", None),
    ("GET", "/v1/self/pushes?after=0&wait=30s", None),
)
MESSAGES: tuple[dict[str, Any], ...] = (
    {"type": "ready"},
    {"type": "status", "text": "at work"},
    {"type": "health", "ok": True, "detail": "fine"},
    {"type": "dropped", "count": 1},
    {"type": "watch", "values": ["own.*"], "shared": ["menu"], "events": True},
    {"type": "values", "values": [["own.level", 1.7, 1789.5, "good"]]},
    {"type": "report", "id": "two", "report": "still well", "base64": False},
    {"type": "hello", "after": 0},
)


def call(method: str, target: str, body: Any, *, as_owner: bool = False) -> None:
    """As the unit, or as the user of the platform."""
    connection = HTTPConnection("headworks")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(owners_socket() if as_owner else os.environ["HEADWORKS_SOCKET"])
    data = body if body is None or isinstance(body, str) else json.dumps(body)
    connection.request(method, target, data, {} if as_owner else login())
    answer = connection.getresponse()
    print(json.dumps([f"{method} {target} {answer.status}", json.loads(answer.read() or "null")]))
    connection.close()


def owners_socket() -> str:
    return f"{os.environ['HEADWORKS_HOME']}/runtime/system/sock"


def login() -> dict[str, str]:
    return {"Authorization": f"Bearer {os.environ['HEADWORKS_TOKEN']}"}


def receive(connection: ClientConnection, what: str, *kinds: str) -> None:
    """Print the first message of each of these kinds. Exit on an unexpected error."""
    left = set(kinds)
    while left:
        message = json.loads(connection.recv(WAIT_S))
        assert message["type"] != "error" or "error" in left, message
        if message["type"] in left:
            left.remove(message["type"])
            message.get("event", {}).pop("data", None)  # it depends on which event comes first
            print(json.dumps([f"{what} {message['type']}", message]))


def main() -> None:
    push = {"targets": [os.environ["HEADWORKS_UNIT"]], "kind": "drain", "data": {"within": 5}}
    call("POST", "/v1/pushes", push, as_owner=True)
    for request in CALLS:
        call(*request)
    address = "ws://headworks/v1/self/channel"
    with (
        unix_connect(os.environ["HEADWORKS_SOCKET"], address, additional_headers=login()) as channel,
        unix_connect(owners_socket(), "ws://headworks/v1/live") as live,
    ):
        live.send(json.dumps({"subscribe": ["units", "events", "logs"], "names": ["good"]}))
        receive(live, "live", "units")
        channel.send(json.dumps({"type": "hello", "after": 0}))
        receive(channel, "channel", "hello", "push")
        for message in MESSAGES:
            channel.send(json.dumps(message))
        receive(channel, "channel", "hello", "kept", "values")
        call("POST", TABLE, ["Lager"])
        receive(channel, "channel", "shared")
        call("POST", "/v1/requests", {"verb": "run", "targets": ["good"]}, as_owner=True)
        receive(channel, "channel", "event")
        receive(live, "live", "event", "log")
        for connection, label in ((channel, "channel"), (live, "live")):
            connection.send("no JSON")
            receive(connection, label, "error")


if __name__ == "__main__":
    main()
