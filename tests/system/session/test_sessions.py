"""Sessions on real terminals, with timers and triggers that last as long as the terminal."""

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from headworks.client import Client
from headworks.errors import Denied
from headworks.streams.log.reader import Reader
from headworks.system.journals.process_folders import entries
from support.cli import Site, site
from support.processes import alive, end_tree
from support.terminal import Terminal
from support.waiting import wait_for

UNITS = """
services:
  web: {command: [sleep, "86400"], ready: spawned}
tasks:
  hello: {command: [echo, hello]}
  again: {command: [hw, run, again, -d]}
  cook: {command: [python, -c, "from headworks import unit; unit.shared('recipes').append({'name': 'Stout'})"]}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        test_site.up(UNITS)
        yield test_site


class Session:
    """A user at a terminal with `hw session`."""

    def __init__(self, here: Site, *words: str) -> None:
        known = {path.name for path in _folders(here)}
        self._terminal = Terminal(here, "session", *words)
        self.until, self.type = self._terminal.until, self._terminal.type
        self.folder: Path = wait_for(
            lambda: next((path for path in _folders(here) if path.name not in known and _pid(path)), None),
            "the session",
        )
        self.id = self.folder.name
        self.until("Ctrl-D to exit")

    def do(self, line: str, answer: str) -> None:
        """Type a line and wait for its output."""
        self.type(f"{line}\r")
        self.until(answer)

    @property
    def pid(self) -> int:
        """Return the PID of the session process, not of its front end."""
        return _pid(self.folder) or 0

    def kill(self) -> None:
        """Kill the terminal without warning."""
        os.kill(self._terminal.pid, signal.SIGKILL)
        self._terminal.hang_up()

    def close(self) -> None:
        end_tree(self._terminal.pid)


def _folders(here: Site) -> list[Path]:
    return list((here.home / "runtime/sessions").glob("*"))


def _pid(folder: Path) -> int | None:
    pid = int((folder / "pid").read_text().split()[0]) if (folder / "pid").exists() else 0
    return pid if pid and alive(pid) else None


def _lines(path: Path) -> int:
    return len(path.read_text().splitlines()) if path.exists() else 0


def test_sessions_are_independent_when_one_is_killed(here: Site) -> None:
    ann, bob = Session(here), Session(here)
    try:
        diary = {item.id: here.root / f"diary-{item.id}" for item in (ann, bob)}
        for item in (ann, bob):
            item.do(f"every 200ms: ! date >> {diary[item.id]}", "t1: every 200ms")
            item.do(f"on web ready: ! echo ready >> {diary[item.id]}", "g1: on web ready")
        wait_for(lambda: all(_lines(path) > 1 for path in diary.values()), "both timers")
        listed = {item["id"]: item for item in here.hw("sessions", "--json").json["sessions"]}
        assert {id: (item["timers"], item["triggers"]) for id, item in listed.items()} == {
            ann.id: (1, 1),
            bob.id: (1, 1),
        }

        process = ann.pid
        ann.kill()
        wait_for(lambda: not alive(process), "the end of its session")
        assert entries(ann.folder / "scheduler") == {} == entries(ann.folder / "triggers")
        over, count = diary[ann.id].read_text(), _lines(diary[bob.id])
        here.hw("restart", "web").good()
        wait_for(lambda: "ready" in diary[bob.id].read_text(), "the other's trigger")
        wait_for(lambda: _lines(diary[bob.id]) > count + 3, "the other's timer")
        assert diary[ann.id].read_text() == over, "its timer and trigger ended with it"

        process = bob.pid
        os.kill(process, signal.SIGKILL)  # a crash; the user stays
        bob.until("session restored with its timers and triggers")
        count = _lines(diary[bob.id])
        wait_for(lambda: _lines(diary[bob.id]) > count, "its timer after the crash")
        assert bob.pid != process and entries(bob.folder / "triggers").keys() == {"g1"}
        bob.type("\x04")
        wait_for(lambda: not here.hw("sessions", "--json").json["sessions"], "the end after Ctrl-D")
    finally:
        ann.close()
        bob.close()


def is_open(session: Session, do: str) -> bool:
    """Return whether this request is in progress. An earlier one may briefly remain open."""
    requests = entries(session.folder / "requests").values()
    return any((request["status"], request["do"]) == ("open", do) for request in requests)


@pytest.mark.slow
def test_the_session_supports_completion_history_and_ctrl_c(here: Site) -> None:
    session = Session(here)
    try:
        session.type("resta\t")
        session.until("rt")
        session.type(" we\t")
        session.until("b")
        session.do("", "web is ready")
        session.do("! sleep 1000", "sleep 1000")
        wait_for(lambda: is_open(session, "! sleep 1000"), "the sleep")
        session.type("\x03")
        wait_for(lambda: not is_open(session, "! sleep 1000"), "Ctrl-C")
        session.type("resta\x03")  # at the prompt it only clears the input
        session.do("wy web", "Did you mean why")
        assert "restart web" in (here.home / "runtime/session-history").read_text()
    finally:
        session.close()


@pytest.mark.slow
def test_a_wait_for_a_timer_is_shown_and_can_be_interrupted(here: Site) -> None:
    session = Session(here)
    try:
        session.do("in 1s: ! sleep 1000", "t1: in 1s")
        wait_for(lambda: is_open(session, "! sleep 1000"), "the timer")
        session.do("plans", "waiting for `! sleep 1000`, started by t1")
        session.type("\x03")
        session.do("status", "web")
    finally:
        session.close()


def test_published_data_is_public_and_other_data_is_owner_only(here: Site) -> None:
    client = Client(here.home)
    ann, bob = Session(here), Session(here)
    try:
        ann.do("publish level = 5", "all users can read it")
        ann.do("secret = 7", "secret")
        bob.do(f"values get sessions/{ann.id}/level", "5")

        def data(id: str, token: str) -> Any:
            import http.client  # our client sends no token; users need none
            import socket

            line = http.client.HTTPConnection("hw")
            line.sock = socket.socket(socket.AF_UNIX)
            line.sock.connect(str(here.home / "runtime/system/sock"))
            line.request("GET", f"/v1/sessions/{id}/data", headers={"Authorization": f"Bearer {token}"})
            return json.loads(line.getresponse().read())

        tokens = {
            session.id: next(
                word.partition("=")[2]
                for word in Path(f"/proc/{session.pid}/environ").read_text().split("\0")
                if word.startswith("HEADWORKS_TOKEN=")
            )
            for session in (ann, bob)
        }
        own = {"level": "5", "secret": "7"}  # the terminal shows a line before it is done
        wait_for(lambda: data(ann.id, tokens[ann.id])["data"] == own, "both variables")
        assert data(ann.id, tokens[bob.id])["code"] == "not_your_session"
        with pytest.raises(Denied):
            client.call("GET", f"/v1/sessions/{ann.id}/data")
    finally:
        ann.close()
        bob.close()


@pytest.mark.slow
def test_requests_to_one_session_never_overlap(here: Site) -> None:
    diary = here.root / "turns"
    turn = f"! echo begin >> {diary}; sleep 0.02; echo end >> {diary}"
    lines = [f"every 100ms: {turn}", f"every 130ms: {turn}", *[turn] * 10]
    here.hw("session", *[word for line in lines for word in ("-c", line)], "--for", "3s").good()
    words = diary.read_text().split()  # the last turn may have been cut off by the end of the session
    assert len(words) > 24 and words == (["begin", "end"] * len(words))[: len(words)]


@pytest.mark.slow
def test_a_request_cycle_is_broken() -> None:
    with site() as here:
        here.up(UNITS)
        lines = ["on hello done: run hello", "run hello"]
        terminal = Terminal(here, "session", *[word for line in lines for word in ("-c", line)], "--for", "300s")
        try:
            terminal.until("the request chain reached its limit of 16")
        finally:
            end_tree(terminal.pid)
            terminal.hang_up()
        runs = here.hw("events", "hello", "--kind", "RunStarted", "--json").json["events"]
        assert len(runs) == 8, "every other of 16 requests; the others are lines of the session"
        (event,) = here.hw("events", "--kind", "RequestCut", "--json").json["events"]
        (last,) = here.hw("requests", event["about"], "--json").json["requests"]
        family = here.hw("requests", event["about"], "--tree", "--json").json["requests"]
        assert (last["ttl"], last["status"], len(last["ancestors"])) == (-1, "failed", 16)
        assert {member["id"] for member in family} == {last["id"], *last["ancestors"]}
        by_id = {member["id"]: member for member in family}
        for member in family:
            above = by_id.get(member["parent"])
            assert above is None or member["ancestors"][:2] == [above["id"], *above["ancestors"]][:2]


@pytest.mark.slow
def test_a_task_that_requests_itself_is_cut_off(here: Site) -> None:
    client = Client(here.home)
    first = client.call("POST", "/v1/requests", {"verb": "run", "targets": ["again"], "ttl": 3})

    def chain() -> Any:
        related = [
            request
            for request in client.requests()["requests"]
            if first["id"] in (request["id"], *request["ancestors"])
        ]
        return related if related[-1]["result"].startswith("rejected: the request chain reached its limit") else None

    assert [request["ttl"] for request in wait_for(chain, "the cut")] == [3, 2, 1, 0, -1]


@pytest.mark.slow
def test_each_view_shows_its_topic_and_offset(here: Site) -> None:
    def offsets() -> bool:
        views = json.loads((here.home / "runtime/metadata/system.json").read_text())["views"]
        assert {view["view"] for view in views} >= {"runtime.system.scheduler", "runtime.boot.triggers"}
        for view in views:
            with Reader(here.home.joinpath(*view["topic"].split("."))) as reader:
                assert view["offset"] == reader.next_offset(), view
        return True

    wait_for(offsets, "the views to be described")


@pytest.mark.slow
def test_status_shows_the_platform_context_server_and_units(here: Site) -> None:
    here.hw("run", "cook").good()
    answer = here.hw("status", "--json").json
    assert (answer["platform"], answer["socket"]) == ("test", str(here.home / "runtime/system/sock"))
    assert answer["shared"] == {"main": ["recipes"]} and sum(answer["counts"].values()) == 4
    text = here.hw("status").out
    assert all(word in text for word in ("test", "runtime/system/sock", "recipes", "4 instances"))


@pytest.mark.slow
def test_history_and_requests_are_archived_and_restored(here: Site) -> None:
    here.hw("restart", "web").good()
    before = here.hw("requests", "--all", "-o", "name").out.split()
    events = here.hw("events", "-n", "1000", "--json").json["events"]
    (name,) = here.hw("rotate-events", "-o", "name").good().out.split()
    assert here.hw("requests", "--all", "-o", "name").out == ""
    assert [event["kind"] for event in here.hw("events", "--json").json["events"]] == ["RecordsArchived"]
    here.hw("rotate-events", "--restore", name).good()
    assert here.hw("requests", "--all", "-o", "name").out.split() == before
    assert here.hw("events", "-n", "1000", "--json").json["events"][:-1] == events
    wrong = here.hw("rotate-events", "--restore", name)
    assert wrong.code == 4 and "no such rotated log" in wrong.err


@pytest.mark.slow
def test_a_killed_session_marks_its_current_request_and_runs_the_queued_ones(here: Site) -> None:
    session = Session(here)
    try:
        diary = here.root / "interrupted"
        session.do(f"in 10s: ! echo later >> {diary}", "t1: in 10s")  # until then the next line must have begun
        session.type(f"! echo begun >> {diary}; sleep 1000\r")

        def asked() -> dict[str, Any]:
            return {each["by"]: each for each in entries(session.folder / "requests").values()}

        wait_for(lambda: asked()["t1"]["status"] == "waiting" and _lines(diary), "one under way and one that waits")
        os.kill(session.pid, signal.SIGKILL)
        session.until("session restored")
        wait_for(lambda: asked()["t1"]["status"] == "done", "the one that waited")
        assert diary.read_text().split() == ["begun", "later"], "nothing is done twice"
        assert asked()["front"]["status"] == "failed" and "interrupted" in asked()["front"]["result"]
    finally:
        session.close()


@pytest.mark.slow
def test_a_quoted_value_with_spaces_is_one_argument(here: Site) -> None:
    failed = here.hw("session", "-c", "n = Pale Ale", "-c", "store put /user/beer $n")
    assert failed.code == 2 and '`$n` expands to 2 arguments; use `"$n"` to pass one' in failed.err
    here.hw("session", "-c", 'n = 12" Ale', "-c", 'store put /user/beer "$n"').good()
    assert here.hw("store", "get", "/user/beer").good().out.strip() == '12" Ale'
