"""Saved views and notes: their copies converge, their growth is bounded, and they appear on the right trends."""

import asyncio
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Refused, Unavailable
from headworks.home import Layout
from headworks.model.alarms.episodes import Episode
from headworks.model.signals import notebook
from headworks.model.signals.catalog import DeviceRef
from headworks.model.signals.notebook import NotebookEntry, SavedView, TrendNote, check_room, digest_of, merged
from headworks.signals.annotations import ShownDevices
from headworks.system.signals.notebook import NotebookFile


def view(id: str, version: int = 1, at: float = 1.0, state: str = "") -> NotebookEntry:
    return NotebookEntry(id, version, at, view=SavedView(id, id, state, "ann", at))


def note(*devices: DeviceRef) -> TrendNote:
    return TrendNote("n", 10.0, 20.0, devices, "jam", "ann", 1.0)


def test_copies_agree_in_any_order() -> None:
    changes = [view("a"), view("a", 2, 5.0, "x"), view("a", 2, 5.0, "y"), view("b", at=9.0), NotebookEntry("b", 2, 3.0)]
    for order in permutations(changes):
        assert merged({}, order) == {"a": changes[2], "b": changes[4]}  # although the deleter's clock is slow
    assert digest_of(merged({}, changes)) != digest_of(merged({}, changes[:4]))


def test_only_the_newest_deletions_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(notebook, "DELETED_MAX", 2)
    deleted = [NotebookEntry(str(at), 2, at) for at in (3, 1, 2)]
    assert sorted(merged({}, [view("old", at=0.0), *deleted])) == ["2", "3", "old"]


def test_a_full_notebook_refuses_only_growth(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(notebook, "VIEWS_MAX", 1)
    entries = merged({}, [view("a", state="long" * 100), NotebookEntry("gone", 2, 1.0)])
    with pytest.raises(Refused, match="the limit is 1 views"):
        check_room(entries, view("b"))
    check_room(entries, NotebookEntry("n", 1, 1.0, note=note(DeviceRef("t", "k"))))
    monkeypatch.setattr(notebook, "BYTES_MAX", 100)
    check_room(entries, view("a", 2))
    with pytest.raises(Refused, match="would exceed"):
        check_room(entries, view("a", 2, state="long" * 101))


def test_a_corrupt_file_is_reported_and_kept(tmp_path: Path) -> None:
    async def check() -> None:
        (tmp_path / Layout.STORE_FOLDER).mkdir(parents=True)
        file = NotebookFile(tmp_path)
        file.path.write_bytes(b'{"entries": [')
        with pytest.raises(Unavailable, match="cannot read the saved views"):
            await file.change(lambda _: view("a"))
        assert file.path.read_bytes() == b'{"entries": ['
        file.path.unlink()
        await file.change(lambda _: view("a"))
        assert await NotebookFile(tmp_path).entries() == {"a": view("a")}

    asyncio.run(check())


SHOWN = ShownDevices(
    [DeviceRef("minutes", "oven-3"), DeviceRef("fleet", "tank", "north")],
    lambda topic: {"minutes": ("minutes", "readings")}.get(topic, (topic,)),
    {
        ("", "main/ovens"): "readings",
        ("", "main/belts"): "belts",
        **{(node, name): "fleet" for node in ("north", "south") for name in ("buffer", "field/tanks")},
    },
)


@pytest.mark.parametrize(
    ("device", "is_shown"),
    [
        (DeviceRef("readings", "oven-3"), True),
        (DeviceRef("belts", "oven-3"), False),
        (DeviceRef("minutes", "oven-30"), False),
        (DeviceRef("fleet", "tank"), True),
        (DeviceRef("fleet", "tank", "south"), False),
    ],
)
def test_a_note_follows_its_device_into_derived_topics(device: DeviceRef, is_shown: bool) -> None:
    assert SHOWN.has_note(note(device)) == is_shown


@pytest.mark.parametrize(
    ("about", "facts", "is_shown"),
    [
        ("rule:hot:oven-3", {"topic": "readings"}, True),
        ("rule:hot:oven-3", {"topic": "belts"}, False),
        ("rule:hot:line-2", {"topic": "readings", "record_key": "oven-3"}, True),
        ("rule:quiet", {"topic": "minutes"}, True),
        ("rule:high:north/tank", {"topic": "fleet", "record_key": "tank"}, True),
        ("rule:high:south/tank", {"topic": "fleet", "record_key": "tank"}, False),
        ("rule:quiet:north/tank", {"topic": "fleet"}, True),
        ("rule:high:tank@north", {"topic": "buffer"}, True),
        ("rule:high:tank@south", {"topic": "buffer"}, False),
        ("device:main/ovens:oven-3", {}, True),
        ("device:main/belts:oven-3", {}, False),
        ("device:main/removed:oven-3", {}, True),
        ("device:field/tanks:tank@south", {}, False),
        ("main/web", {}, False),
    ],
)
def test_episodes_of_the_shown_devices(about: str, facts: dict[str, Any], is_shown: bool) -> None:
    assert SHOWN.has_episode(Episode("id", about, 1, "", "warning", 0.0, 0.0, **facts)) == is_shown
