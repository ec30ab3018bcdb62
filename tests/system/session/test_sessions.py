"""Sessions on real terminals, with timers and triggers that last as long as the terminal."""

from __future__ import annotations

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
    with site() as made:
        made.up(UNITS)
        yield made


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
        """Type a line and wait for what it prints."""
        self.type(f"{line}\r")
        self.until(answer)

    @property
    def pid(self) -> int:
        """Of the session itself, not of its front end."""
        return _pid(self.folder) or 0

    def kill(self) -> None:
        """The terminal goes, and has no time to say so."""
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


def test_two_terminals_two_sessions_and_one_killed(here: Site) -> None:
    ann, bob = Session(here), Session(here)
    try:
        diary = {one.id: here.root / f"diary-{one.id}" for one in (ann, bob)}
        for one in (ann, bob):
            one.do(f"every 200ms: ! date >> {diary[one.id]}", "t1: every 200ms")
            one.do(f"on web ready: ! echo ready >> {diary[one.id]}", "g1: on web ready")
        wait_for(lambda: all(_lines(path) > 1 for path in diary.values()), "both timers")
        listed = {one["id"]: one for one in here.hw("sessions", "--json").json["sessions"]}
        assert {id: (one["timers"], one["triggers"]) for id, one in listed.items()} == {ann.id: (1, 1), bob.id: (1, 1)}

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
        os.kill(process, signal.SIGKILL)  # a crash: the person stays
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
    """Whether this is being done. What was typed before may still be open for a moment."""
    requests = entries(session.folder / "requests").values()
    return any((request["status"], request["do"]) == ("open", do) for request in requests)


@pytest.mark.nightly
def test_completion_history_and_ctrl_c(here: Site) -> None:
    one = Session(here)
    try:
        one.type("resta\t")
        one.until("rt")
        one.type(" we\t")
        one.until("b")
        one.do("", "web is ready")
        one.do("! sleep 1000", "sleep 1000")
        wait_for(lambda: is_open(one, "! sleep 1000"), "the sleep")
        one.type("\x03")
        wait_for(lambda: not is_open(one, "! sleep 1000"), "Ctrl-C")
        one.type("resta\x03")  # at the prompt it only takes back what was typed
        one.do("wy web", "Did you mean why")
        assert "restart web" in (here.home / "runtime/session-history").read_text()
    finally:
        one.close()


@pytest.mark.nightly
def test_who_waits_for_a_timer_is_told_and_can_end_it(here: Site) -> None:
    one = Session(here)
    try:
        one.do("in 1s: ! sleep 1000", "t1: in 1s")
        wait_for(lambda: is_open(one, "! sleep 1000"), "the timer")
        one.do("plans", "waiting for `! sleep 1000`, started by t1")
        one.type("\x03")
        one.do("status", "web")
    finally:
        one.close()


def test_all_read_published_data_and_only_the_owner_reads_the_rest(here: Site) -> None:
    client = Client(here.home)
    ann, bob = Session(here), Session(here)
    try:
        ann.do("publish level = 5", "all users can read it")
        ann.do("secret = 7", "secret")
        bob.do(f"values get sessions/{ann.id}/level", "5")

        def data(id: str, token: str) -> Any:
            import http.client  # the client of ours sends no tokens: people need none
            import socket

            line = http.client.HTTPConnection("hw")
            line.sock = socket.socket(socket.AF_UNIX)
            line.sock.connect(str(here.home / "runtime/system/sock"))
            line.request("GET", f"/v1/sessions/{id}/data", headers={"Authorization": f"Bearer {token}"})
            return json.loads(line.getresponse().read())

        tokens = {
            one.id: next(
                word.partition("=")[2]
                for word in Path(f"/proc/{one.pid}/environ").read_text().split("\0")
                if word.startswith("HEADWORKS_TOKEN=")
            )
            for one in (ann, bob)
        }
        own = {"level": "5", "secret": "7"}  # the terminal shows a line before it is done
        wait_for(lambda: data(ann.id, tokens[ann.id])["data"] == own, "both variables")
        assert data(ann.id, tokens[bob.id])["code"] == "not_your_session"
        with pytest.raises(Denied):
            client.call("GET", f"/v1/sessions/{ann.id}/data")
    finally:
        ann.close()
        bob.close()


@pytest.mark.nightly
def test_requests_to_one_session_never_overlap(here: Site) -> None:
    diary = here.root / "turns"
    turn = f"! echo begin >> {diary}; sleep 0.02; echo end >> {diary}"
    lines = [f"every 100ms: {turn}", f"every 130ms: {turn}", *[turn] * 10]
    here.hw("session", *[word for line in lines for word in ("-c", line)], "--for", "3s").good()
    words = diary.read_text().split()  # the last turn may have been cut off by the end of the session
    assert len(words) > 24 and words == (["begin", "end"] * len(words))[: len(words)]


@pytest.mark.nightly
def test_a_chain_of_requests_that_goes_round_is_cut(here: Site) -> None:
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
    assert {one["id"] for one in family} == {last["id"], *last["ancestors"]}
    by_id = {one["id"]: one for one in family}
    for one in family:
        above = by_id.get(one["parent"])
        assert above is None or one["ancestors"][:2] == [above["id"], *above["ancestors"]][:2]


@pytest.mark.nightly
def test_a_task_that_asks_for_itself_is_cut_too(here: Site) -> None:
    client = Client(here.home)
    first = client.call("POST", "/v1/requests", {"verb": "run", "targets": ["again"], "ttl": 3})

    def chain() -> Any:
        found = [one for one in client.requests()["requests"] if first["id"] in (one["id"], *one["ancestors"])]
        return found if found[-1]["result"].startswith("rejected: the request chain reached its limit") else None

    assert [one["ttl"] for one in wait_for(chain, "the cut")] == [3, 2, 1, 0, -1]


@pytest.mark.nightly
def test_each_view_names_its_topic_and_offset(here: Site) -> None:
    def offsets() -> bool:
        views = json.loads((here.home / "runtime/metadata/system.json").read_text())["views"]
        assert {view["view"] for view in views} >= {"runtime.system.scheduler", "runtime.boot.triggers"}
        for view in views:
            with Reader(here.home.joinpath(*view["topic"].split("."))) as reader:
                assert view["offset"] == reader.next_offset(), view
        return True

    wait_for(offsets, "the views to be described")


@pytest.mark.nightly
def test_status_names_the_platform_its_context_its_server_and_its_units(here: Site) -> None:
    here.hw("run", "cook").good()
    answer = here.hw("status", "--json").json
    assert (answer["platform"], answer["socket"]) == ("test", str(here.home / "runtime/system/sock"))
    assert answer["shared"] == {"main": ["recipes"]} and sum(answer["counts"].values()) == 4
    text = here.hw("status").out
    assert all(word in text for word in ("test", "runtime/system/sock", "recipes", "4 instances"))


@pytest.mark.nightly
def test_history_and_requests_are_put_away_and_come_back(here: Site) -> None:
    here.hw("restart", "web").good()
    before = here.hw("requests", "--all", "-o", "name").out.split()
    events = here.hw("events", "-n", "1000", "--json").json["events"]
    (name,) = here.hw("archive", "-o", "name").good().out.split()
    assert here.hw("requests", "--all", "-o", "name").out == ""
    assert [one["kind"] for one in here.hw("events", "--json").json["events"]] == ["RecordsArchived"]
    here.hw("archive", "--restore", name).good()
    assert here.hw("requests", "--all", "-o", "name").out.split() == before
    assert here.hw("events", "-n", "1000", "--json").json["events"][:-1] == events
    wrong = here.hw("archive", "--restore", name)
    assert wrong.code == 4 and "no such archive" in wrong.err


@pytest.mark.nightly
def test_a_session_that_is_killed_marks_what_it_did_and_does_what_waited(here: Site) -> None:
    one = Session(here)
    try:
        diary = here.root / "interrupted"
        one.do(f"in 10s: ! echo later >> {diary}", "t1: in 10s")  # until then the next line must have begun
        one.type(f"! echo begun >> {diary}; sleep 1000\r")

        def asked() -> dict[str, Any]:
            return {each["by"]: each for each in entries(one.folder / "requests").values()}

        wait_for(lambda: asked()["t1"]["status"] == "waiting" and _lines(diary), "one under way and one that waits")
        os.kill(one.pid, signal.SIGKILL)
        one.until("session restored")
        wait_for(lambda: asked()["t1"]["status"] == "done", "the one that waited")
        assert diary.read_text().split() == ["begun", "later"], "nothing is done twice"
        assert asked()["front"]["status"] == "failed" and "interrupted" in asked()["front"]["result"]
    finally:
        one.close()


@pytest.mark.nightly
def test_a_value_with_spaces_is_one_word_in_quotation_marks(here: Site) -> None:
    failed = here.hw("session", "-c", "n = Pale Ale", "-c", "store put /user/beer $n")
    assert failed.code == 2 and '`$n` expands to 2 arguments; use `"$n"` to pass one' in failed.err
    here.hw("session", "-c", 'n = 12" Ale', "-c", 'store put /user/beer "$n"').good()
    assert here.hw("store", "get", "/user/beer").good().out.strip() == '12" Ale'
