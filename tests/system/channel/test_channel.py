"""The units' channel over a real platform: from Python, from a shell with curl, and from a plain WebSocket."""

import asyncio
import json
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Iterator
from itertools import pairwise
from statistics import median
from subprocess import PIPE

import psutil
import pytest

from headworks.errors import Conflict, Denied, Error, NotFound, Refused
from headworks.foundation.http_client import request_head
from headworks.host.resource_usage import sample
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import Ready, UnitSpec
from headworks.streams.log.reader import Reader
from headworks.unit import Unit, aio
from headworks.unit.calls import Endpoint, call, call_once
from headworks.unit.outbox import Outbox
from headworks.unit.websocket import TEXT, UPGRADE, frame
from support.channel import Shell, connection, environment, heard, speaker
from support.platform import Platform, running, service, task
from support.processes import started
from support.waiting import wait_for

SPAWNED = Ready(kind="spawned")
WRITES = int(os.environ.get("CHANNEL_WRITES", "1000"))
UNITS = (
    service("web", ["sleep", "1000"], instances=2, ready=SPAWNED),
    service("plc", ["sleep", "1000"], ready=Ready(kind="notify", within_s=3600)),
    UnitSpec("other", "web", "service", ("sleep", "1000"), "/", triggers=(OnStart(),), ready=SPAWNED),
    task("report", ["/bin/sh", "-c", "exit 3"]),
)


@pytest.fixture(scope="module")
def started_platform() -> Iterator[Platform]:
    with running() as platform:
        yield platform


@pytest.fixture
def platform(started_platform: Platform) -> Platform:
    """Restore the same units before each test."""
    started_platform.apply(*UNITS)
    for name in ("main/web.1", "main/web.2", "other/web"):
        started_platform.until_found(name, "ready")
    return started_platform


@pytest.fixture
def web(platform: Platform) -> Iterator[Unit]:
    unit = speaker(platform, "main/web.1")
    yield unit
    unit.close()


@pytest.fixture
def other(platform: Platform) -> Iterator[Unit]:
    unit = speaker(platform, "other/web")
    yield unit
    unit.close()


def test_a_token_belongs_to_one_run_and_ends_with_it(platform: Platform) -> None:
    shell = Shell(platform, "main/web.2")
    me = shell.ask("hw GET ''")
    assert (me["instance"], me["app"], me["run"]) == ("main/web.2", "main", shell.env["HEADWORKS_RUN"])
    platform.ask("restart", "web.2")
    assert shell.ask("hw GET ''")["code"] == "no_such_run"
    for token in ("", "x" * 40):
        with pytest.raises(Denied):
            call(Endpoint(str(platform.socket), token), "GET", "/v1/self")
    assert Shell(platform, "main/web.2").ask("hw GET ''")["run"] != me["run"]


def test_no_record_from_a_shell_or_python_is_lost(platform: Platform, web: Unit) -> None:
    """1,000 writes, interleaved: half by curl, half by the Python client."""
    shell, half = Shell(platform, "main/web.2"), WRITES // 2
    table = web.shared("mixed")
    table.define(max_records=WRITES)

    def write() -> None:
        for number in range(half):
            if number == half // 2:  # the shell writes in between, however slow it begins
                wait_for(lambda: any(record.sent_by == "main/web.2" for record in table.read().records))
            table.append(f"python {number}")

    writing = threading.Thread(target=write)
    writing.start()
    shell.run(f"hw POST '/shared/mixed?id=s[1-{half}]' -d shell")
    writing.join()

    result = table.read(limit=WRITES + 1)
    assert len(result.records) == 2 * half
    assert [record.data.decode() for record in result.records if record.sent_by == "main/web.1"] == [
        f"python {number}" for number in range(half)
    ]
    assert {record.data for record in result.records if record.sent_by == "main/web.2"} == {b"shell"}
    assert (result.last_update, result.last_update_by) == (result.records[-1].sent_time, result.records[-1].sent_by)
    senders = [record.sent_by for record in result.records]
    assert sum(before != after for before, after in pairwise(senders)) > 1, "not interleaved"


def test_a_mebibyte_of_binary_data_round_trips(platform: Platform, web: Unit) -> None:
    data = os.urandom(1 << 20)
    table = web.shared("blobs")
    id = table.append(data)
    assert table.record(id) == data
    assert [record.data for record in table.read().records] == [data]
    shell = Shell(platform, "main/web.2")
    assert shell.run(f"hw GET /shared/blobs/{id}") == data
    assert shell.ask(f"hw GET /shared/blobs/{id} | hw POST /shared/blobs --data-binary @-") == {"id": id + 1}
    assert table.record(id + 1) == data
    with pytest.raises(Refused) as caught:
        table.append(data + b"!")
    assert caught.value.code == "too_large"


def test_records_must_fit_the_headers_and_headers_have_versions(platform: Platform, web: Unit) -> None:
    table = web.shared("levels")
    table.define(["time", "level"])
    assert table.append({"time": 1, "level": 2.5}) == 1
    with pytest.raises(Refused, match="does not match the headers"):
        table.append({"time": 1})
    shell = Shell(platform, "main/web.2")
    assert shell.ask("hw POST /shared/levels -d '[1, 2, 3]'")["code"] == "headers"
    assert shell.ask("""hw PUT /shared/levels -d '{"headers": ["time"], "expect": 1}'""")["headers_version"] == 2
    with pytest.raises(Conflict):
        table.define(["level"], expect=1)
    assert table.read().headers == ("time",)


def test_the_ring_buffer_evicts_records_that_the_journal_keeps(platform: Platform, web: Unit) -> None:
    table = web.shared("ring")
    table.define(max_records=3)
    for number in range(10):
        table.append(str(number))
    assert [record.data for record in table.read().records] == [b"7", b"8", b"9"]
    with Reader(platform.home / "runtime/data/shared/main/ring") as reader:
        assert [record.value for record in reader.read(0) if record.value is not None] == [b"%d" % n for n in range(10)]


def test_a_locked_record_is_left_alone_until_its_run_ends(platform: Platform, web: Unit) -> None:
    platform.until_found("main/web.2", "ready")
    own_table, other_table = web.shared("orders"), speaker(platform, "main/web.2")
    id = own_table.append("new")
    other_table.shared("orders").lock(id, 3000)
    with pytest.raises(Conflict, match="it is locked by"):
        own_table.replace(id, b"taken")
    other_table.shared("orders").replace(id, b"in work")
    platform.ask("restart", "web.2")
    own_table.replace(id, b"taken")
    assert own_table.record(id) == b"taken"


def test_apps_have_data_of_their_own_and_read_those_of_others(web: Unit, other: Unit) -> None:
    """Units of the same name in two apps: the sender's full name tells them apart."""
    web.shared("plan").append("from main")
    other.shared("plan").append("from other")
    [record] = other.shared("plan").read().records
    assert (record.data, record.sent_by) == (b"from other", "other/web")
    [record] = other.shared("plan", app="main").read().records
    assert (record.data, record.sent_by) == (b"from main", "main/web.1")
    with pytest.raises(Denied, match="this unit belongs to other"):
        call(other.place, "POST", "/v1/self/shared/plan", b"x", app="main")
    with pytest.raises(NotFound):
        other.shared("plan", app="nobody").read(default=None)


def test_a_reader_of_an_empty_table_gets_a_default_or_an_error(web: Unit) -> None:
    early = web.shared("early")
    with pytest.raises(NotFound, match="no unit has written it yet") as caught:
        early.read()
    assert "read(default=None)" in caught.value.hint
    assert early.read(default=None) is None
    assert asyncio.run(aio.Shared(early).read(default=())) == ()
    early.append("now")
    result = early.read(default=None)
    assert result is not None and [record.data for record in result.records] == [b"now"]


def test_starts_exits_and_custom_messages_are_recorded_in_order(platform: Platform, web: Unit) -> None:
    platform.ask("run", "report")
    path = platform.home / "runtime/units/main/report/0/reports.json"
    stored = wait_for(lambda: len((file := json.loads(path.read_text()))["reports"]) > 1 and file)
    spawn, exit = stored["reports"][-2:]
    assert (spawn["kind"], exit["kind"], exit["report"]["code"]) == ("spawn", "exit", 3)
    assert stored["last_report"] == exit["report_time"] >= spawn["report_time"]

    web.report("words")
    web.report(b"\xff\x00")
    Shell(platform, "main/web.1").run("hw POST '/reports?id=mine' -d shell; hw POST '/reports?id=mine' -d again")
    assert web.flush(60)
    reported = platform.get("/v1/reports/web.1")["reports"]
    assert reported[0]["kind"] == "spawn"
    own = [(report["report"], report.get("base64", False)) for report in reported if report["kind"] == "own"]
    assert sorted(own) == [("/wA=", True), ("shell", False), ("words", False)]


def test_readiness_status_and_health_reports_are_received(platform: Platform) -> None:
    shell = Shell(platform, "main/plc")
    platform.until_found("main/plc", "starting")
    assert shell.ask("hw POST /ready") == {"heeded": True}
    assert platform.instance("plc")["found"] == "ready"
    unit = speaker(platform, "main/plc")
    for number in range(20):
        unit.value("own", number)
        assert unit.read("own")["own"].value == number, "who reads finds what it just said"
    unit.status("reading line 3")
    wait_for(lambda: shell.ask("hw GET ''")["status"] == "reading line 3")
    unit.health(False, "no carrier")
    assert "no carrier" in platform.until_found("main/plc", "degraded")["reason"]
    shell.run("""hw POST /health -d '{"ok": true}'""")
    platform.until_found("main/plc", "ready")
    unit.close()


def test_pushes_reach_python_and_a_shell(platform: Platform, web: Unit) -> None:
    sent = platform.call("POST", "/v1/pushes", {"targets": ["web.1"], "kind": "log-level", "data": {"level": "debug"}})
    assert sent[0] == 200
    push = web.next_push(60)
    assert push is not None and (push.kind, push.data) == ("log-level", {"level": "debug"})
    shell = Shell(platform, "main/web.1")
    response = shell.ask("hw GET '/pushes?after=0&wait=30s'")
    assert [item["kind"] for item in response["pushes"]] == ["log-level"] and response["next"] == push.seq
    assert shell.ask(f"hw GET '/pushes?after={push.seq}'")["pushes"] == []

    answers = []
    asking = threading.Thread(target=lambda: answers.append(shell.ask(f"hw GET '/pushes?after={push.seq}&wait=100s'")))
    asking.start()
    assert platform.call("POST", "/v1/pushes", {"targets": ["main/web"], "kind": "drain"})[0] == 200
    asking.join()
    assert [item["kind"] for item in answers[0]["pushes"]] == ["drain"]


def test_a_long_poll_returns_when_the_system_process_is_replaced(platform: Platform, web: Unit) -> None:
    """No client delays the shutdown or receives a truncated response."""
    endpoint, answers = Endpoint(str(platform.socket), environment(platform, "main/web.2")["HEADWORKS_TOKEN"]), []
    after = web.shared("news").append("first")

    def ask(path: str) -> None:
        answers.append(json.loads(call_once(endpoint, "GET", path, timeout_s=120)))

    paths = ("/v1/self/pushes?after=999999999&wait=100", f"/v1/self/shared/news?after={after}&wait=100")
    waiting = [threading.Thread(target=ask, args=(path,)) for path in paths]
    for thread in waiting:
        thread.start()
    old = platform.system_pid()
    wait_for(lambda: platform.get("/v1/debug/state")["channel"]["waiting"] >= len(paths))
    os.kill(old, signal.SIGTERM)
    for thread in waiting:
        thread.join()
    assert sorted(len(answer.get("pushes", answer.get("records"))) for answer in answers) == [0, 0]
    wait_for(lambda: platform.system_pid() != old)


def test_a_replaced_system_process_exits_cleanly_and_keeps_values_while_units_listen(platform: Platform) -> None:
    """A unit that uses `headworks.unit` waits for pushes all the time. Boot kills a process that does not end."""
    log = platform.home / "runtime" / "boot" / "log"
    with connection(platform, "main/web.1") as line:
        line.send('{"type": "hello"}')
        heard(line, "hello")
        before, old = log.read_text().count("system process exited"), platform.system_pid()
        assert platform.call("PUT", "/v1/values", {"kept.last": 42})[0] == 200
        os.kill(old, signal.SIGTERM)
        wait_for(lambda: platform.system_pid() != old, "another system process")
    [ended] = [each for each in log.read_text().splitlines() if "system process exited" in each][before:]
    assert ended.endswith("code 0, signal None")
    [value] = platform.get("/v1/values?name=kept.last")["values"]
    assert value["value"] == 42.0


@pytest.mark.alone
def test_a_push_arrives_at_once(platform: Platform) -> None:
    """The median latency is below half a second, even on a busy machine."""
    waits = []
    with connection(platform, "main/web.2") as line:
        line.send('{"type": "hello"}')
        heard(line, "hello")
        for number in range(15):
            since, push = time.monotonic(), {"targets": ["web.2"], "kind": "tick", "data": {"number": number}}
            assert platform.call("POST", "/v1/pushes", push)[0] == 200
            while heard(line, "push")["push"]["data"] != push["data"]:  # those of earlier tests come first
                pass
            waits.append(time.monotonic() - since)
    assert median(waits) < 0.5


def test_pushes_reach_asyncio_clients(platform: Platform, other: Unit) -> None:
    async def first() -> str:
        async for push in aio.pushes(other):
            if push.kind == "tune":
                return push.kind
        return ""

    async def whole() -> str:
        listening = asyncio.create_task(first())
        body = {"targets": ["other/web"], "kind": "tune"}
        assert (await asyncio.to_thread(platform.call, "POST", "/v1/pushes", body))[0] == 200
        return await asyncio.wait_for(listening, 60)

    assert asyncio.run(whole()) == "tune"


def test_a_subscriber_receives_values_shared_data_and_events(platform: Platform, web: Unit) -> None:
    with connection(platform, "main/web.1") as line:
        line.send('{"type": "hello"}')
        assert heard(line, "hello")["run"].startswith("main/web.1#")
        line.send('{"type": "watch", "values": ["tank.*"], "shared": ["recipes"], "events": true}')
        assert heard(line, "values") == {"type": "values", "values": [], "lost": 0}
        web.value("tank.level", 1.5, at=100.0, quality="uncertain")
        [value] = heard(line, "values")["values"]
        assert (value["name"], value["value"], value["at"], value["quality"]) == ("tank.level", 1.5, 100.0, "uncertain")
        web.shared("recipes").append("stout")
        assert heard(line, "shared")["last_update_by"] == "main/web.1"
        platform.ask("run", "report")
        assert heard(line, "event")["event"]["kind"]
    assert web.read("tank.*")["tank.level"].by == "main/web.1"


def test_shared_data_larger_than_one_response_is_read_completely(web: Unit) -> None:
    big = web.shared("big")
    ids = [big.append(bytes([65 + number]) * (1 << 20)) for number in range(18)]
    read = big.read()
    assert [record.id for record in read.records] == ids
    assert all(record.data == bytes([65 + at]) * (1 << 20) for at, record in enumerate(read.records))
    assert [record.id for record in big.read(after=ids[1], limit=10).records] == ids[2:12]


def test_garbage_and_floods_affect_no_other_client(platform: Platform, web: Unit) -> None:
    pid = platform.system_pid()
    with connection(platform, "main/web.2") as line:
        for garbage in (
            "",
            "[]",
            '{"type": "dance"}',
            '{"type": "values", "values": [["a"]]}',
            "[" * 50_000,
            b"\xff\xfe",
        ):
            line.send(garbage)
            assert heard(line, "error")["error"]["kind"] == "Refused"
        line.send('{"type": "values", "values": [["good", 1], ["", 2]]}')
        assert "cannot accept 1 values" in heard(line, "error")["error"]["message"]
        assert web.read("good")["good"].value == 1
        line.send("x" * 100_000)  # exceeds the message limit, which closes only this connection
        with pytest.raises(Exception, match=r"1009|too big"):
            heard(line, "error")

    env = environment(platform, "main/web.2")
    deaf = socket.socket(socket.AF_UNIX)
    deaf.connect(env["HEADWORKS_SOCKET"])
    deaf.sendall(b"GET /v1/values/watch HTTP/1.1\r\nHost: hw\r\n\r\n")
    for number in range(30_000):
        web.value(f"flood.{number % 100}", number)
    assert web.flush(60), web.talker.trouble
    assert web.read("flood.99")["flood.99"].value == 29_999
    deaf.close()
    assert web.lost() == 0 and platform.system_pid() == pid


def test_asynchronous_rejections_are_counted_and_reported_once(
    platform: Platform, web: Unit, caplog: pytest.LogCaptureFixture
) -> None:
    """The platform's validation may differ from that of the program's client library."""
    unit = speaker(platform, "main/web.2")

    def put(outbox: Outbox) -> None:
        for name, value in (("bad*name", 1), ("list", [1]), ("fine", 1)):
            outbox.value((name, value, 1.0, "good"))  # type: ignore[arg-type]

    for _ in range(2):
        unit.talker.put(put)
        assert unit.flush(60)
    assert unit.lost() == 4 and web.read("fine")["fine"].value == 1
    assert [record.levelname for record in caplog.records if record.name == "headworks"] == ["WARNING"]
    unit.close()


def test_a_partial_message_and_a_stalled_reader_delay_no_other_client(platform: Platform, web: Unit) -> None:
    """Covers truncated requests, truncated messages, and a subscriber that never reads."""
    token = environment(platform, "main/web.2")["HEADWORKS_TOKEN"]
    head = f"Host: hw\r\nAuthorization: Bearer {token}\r\n"
    upgrade = request_head("GET", "/v1/self/channel", {**UPGRADE, "Authorization": f"Bearer {token}"})
    halves = [
        f"POST /v1/self/shared/half HTTP/1.1\r\n{head}Content-Length: 1000\r\n\r\nonly this".encode(),
        f"POST /v1/self/reports HTTP/1.1\r\n{head}Transfer-Encoding: chunked\r\n\r\n5\r\non".encode(),
        f"GET /v1/self HTTP/1.1\r\n{head}".encode(),
        upgrade + frame(TEXT, b'{"type": "ready"}')[:9],
        upgrade
        + frame(TEXT, b'{"type": "hello"}')
        + frame(TEXT, b'{"type": "watch", "values": ["*"], "events": true}'),
    ]
    lines = []
    for half in halves * 3:
        line = socket.socket(socket.AF_UNIX)
        line.settimeout(60)
        line.connect(str(platform.socket))
        line.sendall(half)
        lines.append(line)
    pid = platform.system_pid()
    for number in range(30_000):
        web.value(f"deaf.{number % 100}", "x" * 100 + str(number))
    assert web.flush(120), web.talker.trouble
    assert web.read("deaf.99")["deaf.99"].value == "x" * 100 + "29999"
    assert web.shared("whole").append("all of it") == 1
    with pytest.raises(NotFound):
        web.shared("half").read()
    for line in lines:
        line.close()
    assert platform.system_pid() == pid


WORDS = """
import os
from headworks import unit
from headworks.unit import channel
channel.EXIT_FLUSH_S = 60  # the machine may be busy
unit.value("words.parent", 1)
if os.fork() == 0:
    unit.value("words.child", 2)
    raise SystemExit
os.wait()
unit.report("last words")
"""


def test_messages_are_flushed_at_exit_even_in_a_forked_child(platform: Platform, web: Unit) -> None:
    """The program sends a message and exits immediately."""
    platform.apply(*UNITS, task("brief", [sys.executable, "-c", WORDS]))
    assert platform.ask("run", "brief")["status"] == "done"
    reports = platform.get("/v1/reports/brief")["reports"]
    assert [report["report"] for report in reports if report["kind"] == "own"] == ["last words"]
    wait_for(
        lambda: (
            {name: reading.value for name, reading in web.read("words.*").items()}
            == {"words.parent": 1, "words.child": 2}
        )
    )


def test_measured_usage_matches_procfs() -> None:
    """Two reads of /proc bracket the measurement, which makes the test independent of load."""
    with started([sys.executable, "-c", "while True: pass"]) as child:
        process = psutil.Process(child.pid)
        wait_for(lambda: process.cpu_times().user > 0.2)
        before = process.cpu_times()
        used = sample([child.pid])[child.pid]
        after = process.cpu_times()
        assert before.user + before.system - 0.001 <= used.cpu_s <= after.user + after.system + 0.001
        assert used.rss_bytes == pytest.approx(process.memory_info().rss, rel=0.25)  # the kernel itself rounds
    child = f"{sys.executable} -c 'kept = b\"x\" * 50_000_000; input()'; true"
    with started(["/bin/sh", "-c", child], stdin=PIPE) as shell:
        wait_for(lambda: sample([shell.pid])[shell.pid].rss_bytes > 50_000_000, "the memory of the shell's child")


def test_a_unit_keeps_running_without_a_platform() -> None:
    alone = Unit("", "")
    alone.ready()
    alone.value("a", 1)
    alone.report("nothing")
    assert alone.flush(0) and alone.next_push(0) is None
    with pytest.raises(Error, match="HEADWORKS_SOCKET is not set"):
        alone.read("a")


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
def test_a_unit_of_another_user_reaches_only_the_unit_api(platform: Platform) -> None:
    """With `user:`, the token grants access to the operations of a unit only."""
    os.chmod(platform.home, 0o711)
    script = """
        hw() { curl -sS --unix-socket "$HEADWORKS_SOCKET" -H "Authorization: Bearer $HEADWORKS_TOKEN" "$@"; }
        id -un; hw http://hw/v1/platform; echo; hw -X POST http://hw/v1/self/ready; exec sleep 1000
    """
    spec = service("stranger", ["/bin/sh", "-c", script], user="nobody", ready=Ready(kind="notify", within_s=300))
    platform.apply(*UNITS, spec)
    platform.until_found("main/stranger", "ready")
    lines = wait_for(lambda: len(found := platform.get("/v1/logs?name=stranger&stream=stdout")["lines"]) > 1 and found)
    name, answer = (line["text"] for line in lines[:2])
    assert name == "nobody" and "belongs to another user" in answer
