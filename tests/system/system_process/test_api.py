"""The API from a client's side: responses, errors, malformed requests and unauthorised callers, on one platform."""

import json
import os
import pwd
import shutil
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Any
from urllib.parse import urlencode

import jsonschema
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from websockets.sync.client import unix_connect

from headworks.model.specs import Ready
from headworks.streams.client.connect import connect
from headworks.unit.calls import Endpoint, call
from support.channel import environment, speaker
from support.platform import Platform, running, service, task
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

SPAWNED = Ready(kind="spawned")
PS_FIELDS = {
    "app", "name", "instance", "kind", "wanted", "found", "run", "pid", "ready", "restarts", "started_at", "version",
    "exit",
}  # fmt: skip


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        yield platform


@pytest.fixture(autouse=True)
def units(platform: Platform) -> Iterator[None]:
    """The same units before each test, and the same system process after it."""
    pid = platform.system_pid()
    platform.apply(
        service("web", ["sleep", "1000"], instances=2, ready=SPAWNED),
        service("webhook", ["sleep", "1000"], ready=SPAWNED),
        task("report", ["/bin/sh", "-c", "exit 0"]),
        digest="one",
    )
    assert platform.ask("start", "web", "webhook")["status"] == "done"
    yield
    assert platform.system_pid() == pid, "the system process died"


def test_ps_has_the_published_fields_and_one_entry_per_instance(platform: Platform) -> None:
    answer = platform.get("/v1/units")
    assert (answer["schema"], answer["platform"]) == ("hw.ps/1", "test")
    actual = {(unit["app"], unit["name"], unit["instance"]) for unit in answer["units"]}
    assert actual == {("main", "web", 1), ("main", "web", 2), ("main", "webhook", None), ("main", "report", None)}
    web = answer["units"][1]
    assert web.keys() >= PS_FIELDS
    assert (web["wanted"], web["found"], web["ready"], web["run"]) == ("up", "ready", True, "main/web.1#1")
    assert abs(web["started_at"] - time.time()) < 3600
    assert web["rss_bytes"] > 0


@pytest.mark.parametrize(("word", "found"), [("web", 2), ("web.2", 1), ("main/web", 2), ("webh", 1), ("rep", 1)])
def test_any_unique_abbreviation_selects_a_unit(platform: Platform, word: str, found: int) -> None:
    assert len(platform.get(f"/v1/units?name={word}")["units"]) == found


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "code"),
    [
        ("GET", "/v1/units/wob", None, 404, "no_such_unit"),
        ("GET", "/v1/units?name=we", None, 400, "ambiguous"),
        ("GET", "/v1/nothing", None, 404, "no_such_call"),
        ("DELETE", "/v1/units", None, 404, "no_such_call"),
        ("GET", "/v1/requests/none", None, 404, "no_such_request"),
        ("GET", f"/v1/requests/{'long' * 1000}", None, 404, "no_such_request"),
        ("GET", "/v1/events?limit=many", None, 400, "refused"),
        ("GET", "/v1/events?after=nan", None, 400, "refused"),
        ("GET", "/v1/logs?name=web&grep=(", None, 400, "refused"),
        ("POST", "/v1/requests", {"verb": "dance", "targets": ["web"]}, 400, "bad_body"),
        ("POST", "/v1/requests", {"verb": "apply", "targets": ["web"]}, 400, "bad_body"),
        ("POST", "/v1/requests", {"verb": "stop", "targets": []}, 400, "refused"),
        ("POST", "/v1/requests", {"verb": "stop", "targets": ["wob"]}, 404, "no_such_unit"),
        ("POST", "/v1/requests", {"verb": "stop", "targets": ["web"], "id": "../../etc"}, 400, "bad_id"),
        ("POST", "/v1/requests", {"verb": "stop", "targets": ["web"], "more": 1}, 400, "bad_body"),
        ("POST", "/v1/requests", [], 400, "bad_body"),
        ("PUT", "/v1/config", {"spec": {"name": "x"}}, 400, "bad_body"),
        ("PUT", "/v1/config", {"spec": {"name": "x", "units": {}}, "expect": "other"}, 409, "digest"),
    ],
)
def test_a_bad_request_gets_a_clear_error_and_changes_nothing(
    platform: Platform, method: str, path: str, body: Any, status: int, code: str
) -> None:
    before = platform.get("/v1/config")
    actual_status, error = platform.call(method, path, body)
    assert (actual_status, error["code"]) == (status, code), error
    assert error["message"].startswith("cannot ")
    assert platform.get("/v1/config") == before
    assert platform.instance("web.1")["found"] == "ready"


def test_garbage_affects_no_other_client(platform: Platform) -> None:
    for data in (
        b"\x00" * 5000,
        b"GET / HTTP/9.9\r\n\r\n",
        b"G" * 200_000,
        b"POST /v1/requests HTTP/1.1\r\nContent-Length: 5\r\n\r\n{",
    ):
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(str(platform.socket))
            try:
                client.sendall(data)
                client.shutdown(socket.SHUT_WR)
                while client.recv(65536):
                    pass
            except BrokenPipeError, ConnectionResetError:
                pass
    assert platform.get("/livez") == "alive\n"


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(10**18), 10**18)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=9),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=9), inner, max_size=3),
    max_leaves=6,
)
FIELDS = st.fixed_dictionaries(
    {},
    optional=dict.fromkeys(("verb", "targets", "id", "args", "spec", "expect", "by"), JSON)
    | {"verb": st.sampled_from(["run", "stop"])},
)


@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.sampled_from([("POST", "/v1/requests"), ("PUT", "/v1/config")]), FIELDS | JSON)
def test_no_request_body_crashes_the_api(platform: Platform, call: tuple[str, str], body: Any) -> None:
    status, answer = platform.call(*call, body)
    assert status in (400, 404, 409), (status, answer)
    assert answer["message"].startswith("cannot ")


@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    st.sampled_from(["/v1/units", "/v1/events", "/v1/next", "/v1/logs", "/v1/requests"]),
    st.dictionaries(
        st.sampled_from(["name", "limit", "after", "since", "until", "tail", "count", "grep", "kind", "run"]),
        st.text(max_size=6),
    ),
)
def test_no_query_string_crashes_the_api(platform: Platform, path: str, query: dict[str, str]) -> None:
    status, answer = platform.call("GET", f"{path}?{urlencode(query)}")
    assert status in (200, 400, 404), (status, answer)


def test_hundreds_of_idle_clients_block_no_other_client(platform: Platform) -> None:
    silent = [socket.socket(socket.AF_UNIX) for _ in range(600)]
    try:
        for client in silent:
            client.connect(str(platform.socket))
        assert len(platform.get("/v1/units")["units"]) == 4
    finally:
        for client in silent:
            client.close()


def test_request_ids_are_idempotent(platform: Platform) -> None:
    body = {"verb": "run", "targets": ["report"], "id": f"once-{time.time_ns()}"}
    first = platform.call("POST", "/v1/requests", body)[1]
    closed = platform.get(f"/v1/requests/{first['id']}?wait=60")["requests"][0]
    number = platform.get("/v1/units/report")["instances"][0]["last"]["id"]
    assert (closed["status"], closed["by"]) == ("done", pwd.getpwuid(os.getuid()).pw_name)
    assert platform.call("POST", "/v1/requests", body)[1] == closed
    platform.ask("run", "report")  # whatever the second one had started would have been before this
    after = platform.get("/v1/units/report")["instances"][0]["last"]["id"]
    assert int(after.partition("#")[2]) == int(number.partition("#")[2]) + 1


def test_conflicting_concurrent_changes_are_detected(platform: Platform) -> None:
    spec = platform.get("/v1/config")["spec"]
    assert platform.call("PUT", "/v1/config", {"spec": spec | {"digest": "two"}, "expect": "one"})[0] == 200
    status, error = platform.call("PUT", "/v1/config", {"spec": spec | {"digest": "three"}, "expect": "one"})
    assert (status, error["code"], error["detail"]["digest"]) == (409, "digest", "two")


def test_events_can_be_waited_for(platform: Platform) -> None:
    seen = platform.get("/v1/events?limit=1")["next"]
    nothing = platform.get(f"/v1/events?after={seen}&kind=Requested")
    assert nothing["events"] == []
    answers: list[Any] = []
    waiting = threading.Thread(
        target=lambda: answers.append(platform.get(f"/v1/events?after={seen}&kind=Requested&wait=60"))
    )
    waiting.start()
    platform.ask("restart", "web.1")
    waiting.join()
    event = answers[0]["events"][0]
    assert event["text"] == f"restart main/web.1, by {pwd.getpwuid(os.getuid()).pw_name}" and event["seq"] > seen
    assert answers[0]["next"] >= event["seq"]


def test_events_of_a_unit_include_all_its_instances(platform: Platform) -> None:
    for name in ("web", "main/web"):
        events = platform.get(f"/v1/events?about={name}&kind=RunStarted")["events"]
        assert {event["about"] for event in events} == {"main/web.1", "main/web.2"}
    assert {event["about"] for event in platform.get("/v1/events?about=main/web.2")["events"]} == {"main/web.2"}


def test_live_data_streams_over_one_websocket(platform: Platform) -> None:
    with unix_connect(str(platform.socket), "ws://localhost/v1/live") as live:

        def until(kind: str) -> Any:
            while (message := json.loads(live.recv(60)))["type"] != kind:
                pass
            return message

        live.send("no json")
        assert until("error")["error"]["code"] == "refused"
        live.send(json.dumps({"subscribe": ["logs"]}))
        assert "specify the units" in until("error")["error"]["hint"]
        live.send(json.dumps({"subscribe": ["units", "events"], "names": ["web"]}))
        assert len(until("units")["units"]) == 2
        platform.ask("stop", "web.1")
        seen = set()
        while not {"inactive", "RunStopped"} <= seen:
            message = json.loads(live.recv(60))
            seen |= {unit["found"] for unit in message.get("units", ())} | {message.get("event", {}).get("kind")}


def test_responses_match_the_api_description(platform: Platform) -> None:
    """Responses match their OpenAPI schemas, except those that need a session, a stage, an episode or other nodes."""
    document = platform.get("/openapi.json")
    platform.ask("run", "report")
    with closing(speaker(platform, "web.1")) as unit:
        unit.shared("recipes").append("bread")
    endpoint = Endpoint(str(platform.socket), environment(platform, "web.1")["HEADWORKS_TOKEN"])
    request = platform.get("/v1/requests")["requests"][-1]["id"]
    with connect(platform.call("POST", "/v1/topics")[1]["bootstrap"]) as client:
        client.create_topic("raw", 1, {})
    values = {"name": "web.1", "id": request, "app": "main", "table": "recipes", "topic": "raw", "group": "readers"}
    values["destination"] = values["release"] = "unknown"
    queries = {"/v1/logs": "?name=web", "/v1/groups/{group}/offsets": "?topic=raw"}
    queries["/v1/devices/labels"] = queries["/v1/signals/spans"] = "?topic=raw"
    of_clusters = ("/v1/nodes/topics", "/v1/nodes/store/", "/v1/nodes/{name}/", "/v1/replicated/")
    needs_more = ("/v1/self/stage", "/v1/self/alarms", "/v1/stages/", "/v1/episodes/", *of_clusters)
    described = 0
    for path, calls in document["paths"].items():
        answer = calls.get("get", {}).get("responses", {}).get("200", {}).get("content", {}).get("application/json")
        if answer and "/sessions/" not in path and not path.startswith(needs_more):
            url = path.format_map(values) + queries.get(path, "")
            response = json.loads(call(endpoint, "GET", url))
            jsonschema.validate(response, answer["schema"] | {"components": document["components"]})
            described += 1
    assert described >= 25


def test_metrics_are_prometheus_text(platform: Platform) -> None:
    lines = platform.get("/metrics").splitlines()
    assert 'headworks_unit_up{unit="main/web",instance="main/web.1",version="0"} 1' in lines
    assert "headworks_boot_up 1" in lines
    for line in lines:
        assert line.startswith("# ") or float(line.rpartition(" ")[2]) >= 0
    assert platform.get("/readyz") == "ready\n"


@pytest.mark.skipif(os.getuid() != 0, reason="needs root to become another user")
def test_another_user_is_refused(platform: Platform) -> None:
    assert (platform.socket.stat().st_mode & 0o777, platform.home.stat().st_mode & 0o777) == (0o600, 0o700)
    client = (
        "import socket, sys\n"
        "client = socket.socket(socket.AF_UNIX); client.connect(sys.argv[1])\n"
        "client.sendall(b'GET /v1/units HTTP/1.1\\r\\nHost: x\\r\\nConnection: close\\r\\n\\r\\n')\n"
        "print(client.makefile().read())\n"
    )
    opened = [platform.home, platform.home / "runtime", platform.home / "runtime/system"]
    modes = [path.stat().st_mode for path in opened]
    try:
        for path in opened:
            path.chmod(0o755)
        platform.socket.chmod(0o666)  # as if a user had changed its permissions
        python = shutil.which("python3", path="/usr/bin:/usr/local/bin") or sys.executable
        command = [
            "setpriv",
            "--reuid=65534",
            "--regid=65534",
            "--clear-groups",
            python,
            "-c",
            client,
            str(platform.socket),
        ]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, cwd="/")
    finally:
        for path, mode in zip(opened, modes, strict=True):
            path.chmod(mode)
        platform.socket.chmod(0o600)
    assert "403" in result.stdout.splitlines()[0], result
    assert '"code":"denied"' in result.stdout
    wait_for(lambda: platform.get("/livez"), "its owner to be served")
