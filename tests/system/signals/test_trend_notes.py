"""An operator finds signals, saves a view and explains a stop. That survives a restore, and spreads in a cluster."""

import json
import time
from typing import Any

import pytest

from headworks.client import Client
from headworks.errors import Conflict, Denied, NotFound, Refused
from headworks.foundation.http_client import with_query
from headworks.foundation.redact import digest_of
from support.cli import Site, site
from support.console import call
from support.grants import call_as
from support.modbus import modbus_server
from support.nodes import joined
from support.ports import free_port
from support.waiting import wait_for

PLANT = """
topics: {readings: {}}
stages:
  ovens:
    from: modbus://*?every=200ms
    hosts: csv:ovens.csv
    fields: {celsius: input 10 int16}
    units: {celsius: °C}
    to: readings
  archive: {from: readings, to: "parquet:${data_dir}/", data: true}
alerts: {rules: {hot: {topic: readings, when: celsius > 1.5}}}
console: {}
"""
OVEN = {"topic": "readings", "key": "oven-2"}
GRANTS = {"vic": "viewer", "rob": "responder", "ann": "operator"}


def get(here: Site, path: str, **query: Any) -> Any:
    return Client(here.home).call("GET", with_query(path, query))


def post(here: Site, path: str, body: Any = None) -> Any:
    return Client(here.home).call("POST", path, body)


def credential_for(here: Site, name: str, role: str) -> str:
    return digest_of(post(here, "/v1/access", {"role": role, "name": name, "token": True})["token"])


def notes(here: Site) -> list[str]:
    return [note["text"] for note in get(here, "/v1/annotations", since=0)["notes"]]


def found(here: Site, **query: Any) -> list[dict[str, Any]]:
    """The complete result of the console's search, for a viewer."""
    token = post(here, "/v1/console/access", {"role": "viewer", "name": f"v{time.monotonic_ns()}"})["secret"]
    address = (here.home / "runtime/console/address").read_text()
    assert call(address, "GET", "/signals").status == 401
    while True:
        response = call(address, "GET", with_query("/signals", query), authorization=f"Bearer {token}")
        assert response.status == 200 and not response.json["warning"], response.text
        if not response.json["pending"]:
            return list(response.json["signals"])


def check_search(here: Site) -> None:
    wait_for(lambda: len(found(here, search="celsius")) == 2, "both ovens")
    (here.root / "old.csv").write_text(
        "time,key,celsius\n2024-01-01T00:00:00Z,oven-0,7\n2024-01-01T00:00:00Z,oven-1,7\n"
    )
    here.hw("topic", "load", "readings", str(here.root / "old.csv"), "--key-column", "key", "--yes").good()
    signals = wait_for(lambda: (signals := found(here, search="°c"))[2:] and signals, "the imported oven")
    assert [(item["key"], item["origin"]) for item in signals] == [
        ("oven-0", "archive"),
        ("oven-1", "live"),
        ("oven-2", "live"),
    ]
    assert all((item["type"], item["limits"]) == ("number", [{"rule": "hot", "value": 1.5}]) for item in signals)
    assert [item["key"] for item in found(here, search="line=b")] == ["oven-2"]
    refs = [{"topic": "readings", "key": key, "field": "celsius"} for key in ("oven-2", "none", "oven-0")]
    assert [item["origin"] for item in found(here, signals=json.dumps(refs))] == ["live", "unknown", "archive"]


def test_signals_are_found_and_notes_are_kept() -> None:
    port = free_port()
    with modbus_server(port), site() as here:
        here.write(f"name,host,unit_id,line\noven-1,127.0.0.1:{port},1,a\noven-2,127.0.0.1:{port},2,b\n", "ovens.csv")
        here.up(PLANT)
        wait_for((here.home / "runtime/console/address").exists, "the console")
        check_search(here)

        devices = json.dumps([OVEN])
        (episode,) = wait_for(lambda: get(here, "/v1/annotations", devices=devices)["episodes"], "the alarm")
        post(here, f"/v1/episodes/{episode['id']}/notes", {"note": "door open"})
        post(here, "/v1/notes", {"since": time.time() - 60, "devices": [OVEN], "text": "new burner"})
        post(here, "/v1/views", {"name": "Ovens", "state": "s=1"})
        other = get(here, "/v1/annotations", devices=devices.replace("oven-2", "oven-1"))
        assert not other["notes"] and not other["episodes"]

        here.hw("backup", str(here.root / "b.tar.gz")).good()
        post(here, "/v1/views", {"name": "Later", "state": ""})
        here.hw("down").good()
        here.hw("restore", str(here.root / "b.tar.gz"), "--replace").good()
        here.hw("up", "-d").good()
        assert [view["name"] for view in get(here, "/v1/views")["views"]] == ["Ovens"]
        restored = get(here, "/v1/annotations", devices=devices)
        assert [note["text"] for note in restored["notes"]] == ["new burner"]
        assert [note["text"] for item in restored["episodes"] for note in item["notes"]] == ["door open"]


def test_changes_need_a_role_and_record_their_author() -> None:
    with site(in_process=True) as here:
        here.up()
        vic, rob, ann = (credential_for(here, *grant) for grant in GRANTS.items())
        here.hw("secret", "set", "key", "--generate").good()
        secret = (here.home / "secrets/key").read_text().strip()
        new_note = {"since": 10, "until": 20, "devices": [OVEN], "text": f"jam {secret}", "by": "somebody else"}
        note = call_as(here, rob, "POST", "/v1/notes", new_note)["note"]
        view = call_as(here, ann, "POST", "/v1/views", {"name": "Ovens", "state": "a"})["view"]
        assert note["by"].startswith("rob") and view["by"].startswith("ann") and secret not in notes(here)[0]
        note_path, view_path = f"/v1/notes/{note['id']}", f"/v1/views/{view['id']}"
        for credential, path in [
            *((vic, path) for path in ("/v1/notes", note_path, f"{note_path}/remove")),
            *((rob, path) for path in ("/v1/views", view_path, f"{view_path}/remove")),
        ]:
            with pytest.raises(Denied):
                call_as(here, credential, "POST", path, {})
        with pytest.raises(NotFound):
            call_as(here, rob, "POST", f"/v1/notes/{view['id']}/remove")
        with pytest.raises(Conflict):
            post(here, "/v1/views", {"name": "ovens ", "state": ""})
        for invalid in ({"text": " "}, {"text": "x" * 501}, {"until": 9}, {"devices": []}):
            with pytest.raises(Refused):
                post(here, "/v1/notes", new_note | invalid)

        edited = call_as(here, ann, "POST", note_path, new_note | {"text": "belt torn"})["note"]
        assert (edited["by"], edited["edited_by"]) == (note["by"], view["by"])
        for since, until, expected in ((0, 9, []), (20, 30, [edited]), (21, 30, [])):
            assert call_as(here, vic, "GET", f"/v1/annotations?since={since}&until={until}")["notes"] == expected
        call_as(here, ann, "POST", view_path, {"name": "ovens", "state": "b"})
        assert [item["state"] for item in call_as(here, vic, "GET", "/v1/views")["views"]] == ["b"]
        call_as(here, ann, "POST", f"{view_path}/remove")
        assert not get(here, "/v1/views")["views"]
        changes = [event["data"] for event in here.hw("events", "--changes", "--json").good().json["events"]]
        done = [(item["action"], item["by"][:3]) for item in changes if item["outcome"] == "done"]
        assert done[-5:] == [
            ("note add", "rob"),
            ("view save", "ann"),
            ("note edit", "ann"),
            ("view save", "ann"),
            ("view rm", "ann"),
        ]


@pytest.mark.slow
def test_a_server_catches_up_after_an_outage() -> None:
    with joined(["a", "b"], "services: {{idle: {{command: [sleep, '9999']}}}}") as sites:
        first, second = sites.values()
        wait_for(lambda: len(get(second, "/v1/nodes")["nodes"]) == 2, "both servers")
        note = post(second, "/v1/notes", {"since": 1, "devices": [OVEN], "text": "early"})["note"]
        wait_for(lambda: notes(first) == ["early"], "the copy")
        second.hw("down").good()
        assert [item["node"] for item in post(first, f"/v1/notes/{note['id']}/remove")["unreachable"]] == ["b"]
        post(first, "/v1/notes", {"since": 1, "devices": [OVEN], "text": "late"})
        second.hw("up", "-d").good()
        wait_for(lambda: notes(second) == notes(first) == ["late"], "the changes")
        assert get(second, "/v1/signals", node="every")["signals"] == []
