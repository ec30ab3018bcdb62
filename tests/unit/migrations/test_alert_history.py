"""The alert events of 0.4.0 become the episode journal, completely or not at all."""

import errno
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from headworks.core.alarms.episode_recording import episode_id
from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.migrations import alert_history
from headworks.migrations.alert_history import episodes_of
from headworks.migrations.home_files import migrate_files
from headworks.model.alarms.episodes import Episode
from headworks.model.events import HistoryEvent
from headworks.nodes.identity import Identity
from headworks.streams.log.journal import Journal
from headworks.streams.log.record_batch import Record
from headworks.system.alarms.episode_journal import EpisodeJournal

WEB, DB = "unit:main/web", "unit:main/db"
EVENTS = [
    HistoryEvent("AlertRaised", WEB, 110.0, "web failed", {"since": 100.0, "failed": True, "shared": True}),
    HistoryEvent("RunStarted", "main/web", 115.0, "Alert is only in the text"),
    HistoryEvent("QuietAlertRaised", DB, 120.0, "db is slow", {"since": 90.0, "silenced": True}),
    HistoryEvent("AlertTaken", WEB, 130.0, "taken", {"since": 100.0, "failed": True, "by": "ann", "note": "valve"}),
    HistoryEvent("AlertSolved", DB, 140.0, "db has recovered", {"since": 90.0}),
    HistoryEvent("AlertRaised", DB, 150.0, "db is slow again", {"severity": "info", "shared": True}),
]


def write_events(home: Path, events: list[HistoryEvent]) -> None:
    with Journal.open(home / Layout.EVENTS) as journal:
        for event in events:
            journal.append([Record(b"1", msgspec.json.encode(event))], durable=False)


def stored(home: Path) -> list[Episode]:
    return [replace(episode, revision=0) for episode in EpisodeJournal(home / Layout.EPISODES).load().episodes.values()]


def expected(node: str = "") -> list[Episode]:
    def episode(about: str, text: str, since_at: float, raised_at: float, **fields: object) -> Episode:
        begun = Episode(episode_id(node, about, since_at), about, int(raised_at * 1000), text, "", since_at, raised_at)
        return replace(begun, alert_since_at=since_at, **fields)

    return [
        episode(
            DB, "db is slow", 90.0, 120.0, severity="warning", silenced=True, resolved_at=140.0, outcome="resolved"
        ),
        episode(WEB, "web failed", 100.0, 110.0, severity="critical", taken_by="ann", taken_at=130.0, note="valve"),
        episode(DB, "db is slow again", 150.0, 150.0, severity="info", is_shared=True),
    ]


def test_each_alert_becomes_an_episode_once(tmp_path: Path) -> None:
    write_events(tmp_path, EVENTS)
    migrate_files(tmp_path)
    assert stored(tmp_path) == expected()
    assert all(episode.revision for episode in EpisodeJournal(tmp_path / Layout.EPISODES).load().episodes.values())
    write_events(tmp_path, [HistoryEvent("AlertRaised", WEB, 200.0, "web failed again")])
    migrate_files(tmp_path)
    assert stored(tmp_path) == expected()


def test_the_ids_of_a_cluster_node_include_its_name(tmp_path: Path) -> None:
    (tmp_path / Layout.NODE_IDENTITY).parent.mkdir(parents=True)
    (tmp_path / Layout.NODE_IDENTITY).write_bytes(msgspec.json.encode(dict.fromkeys(Identity._fields, "north")))
    write_events(tmp_path, EVENTS)
    migrate_files(tmp_path)
    assert stored(tmp_path) == expected("north")


def test_an_acknowledgement_keeps_its_first_time_until_it_is_withdrawn() -> None:
    taken = HistoryEvent("AlertTaken", WEB, 130.0, "taken", {"since": 100.0, "by": "ann"})
    repeated, withdrawn = replace(taken, kind="AlertRepeated", at=140.0), replace(taken, data={"since": 100.0})
    (episode,) = episodes_of([taken, repeated])
    assert (episode.text, episode.taken_by, episode.taken_at, episode.note) == (WEB, "ann", 130.0, "")
    assert episodes_of([repeated])[0].taken_by == "ann"
    (episode,) = episodes_of([taken, withdrawn])
    assert (episode.taken_by, episode.taken_at) == ("", None)


def test_summaries_are_no_episodes() -> None:
    summary = HistoryEvent("AlertRaised", WEB, 80.0, "3 devices", {"summary": True})
    assert episodes_of([summary, EVENTS[-1]]) == expected()[-1:]


def test_only_the_newest_events_are_searched(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alert_history, "EVENTS_MAX", 1)
    write_events(tmp_path, EVENTS)
    migrate_files(tmp_path)
    assert stored(tmp_path) == expected()[-1:]


def test_events_are_read_across_chunks(tmp_path: Path) -> None:
    events = [HistoryEvent("AlertRaised", WEB, float(at), "x" * 100_000) for at in range(1, 41)]
    write_events(tmp_path, events)
    migrate_files(tmp_path)
    assert [episode.since_at for episode in stored(tmp_path)] == [event.at for event in events]


@pytest.mark.parametrize("events", [[], EVENTS[1:2]])
def test_a_home_without_alerts_is_searched_only_once(tmp_path: Path, events: list[HistoryEvent]) -> None:
    write_events(tmp_path, events)
    migrate_files(tmp_path)
    write_events(tmp_path, EVENTS)
    migrate_files(tmp_path)
    assert stored(tmp_path) == []
    assert (tmp_path / Layout.EPISODES).stat().st_mode & 0o777 == 0o700


def test_the_journal_is_synced_before_and_after_its_rename(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_events(tmp_path, EVENTS)
    is_renamed = []
    for owner in (Journal, files):
        monkeypatch.setattr(owner, "sync", lambda _: is_renamed.append((tmp_path / Layout.EPISODES).exists()))
    migrate_files(tmp_path)
    assert (is_renamed[0], is_renamed[-1]) == (False, True)


def test_a_home_without_alerts_starts_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "mkdir", fail)
    migrate_files(tmp_path)
    assert not (tmp_path / Layout.EPISODES).exists()


def test_a_link_to_a_missing_journal_does_not_prevent_the_start(tmp_path: Path) -> None:
    write_events(tmp_path, EVENTS)
    (tmp_path / Layout.EPISODES).symlink_to("unmounted")
    migrate_files(tmp_path)
    assert (tmp_path / Layout.EPISODES).is_symlink()


@pytest.mark.parametrize("damage", ["torn end", "zeroed end", "index", "no index"])
def test_a_journal_is_imported_after_a_power_cut(tmp_path: Path, damage: str) -> None:
    write_events(tmp_path, EVENTS)
    (segment,) = (tmp_path / Layout.EVENTS).glob("*.log")
    if damage == "index":
        segment.with_suffix(".index").write_bytes(b"\0\0\0\1\0\0\0\7\0\0\0\2\x7f\0\0\0")
    elif damage == "no index":
        segment.with_suffix(".index").unlink()
    else:
        content = segment.read_bytes()
        segment.write_bytes(content + (content[:70] if damage == "torn end" else bytes(4096)))
    migrate_files(tmp_path)
    assert stored(tmp_path) == expected()


@pytest.mark.parametrize(
    ("owner", "step", "calls_before"),
    [(Journal, "append", 1), (Journal, "sync", 0), (alert_history, "replace_file", 0)],
)
def test_an_interrupted_import_is_repeated_from_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: object, step: str, calls_before: int
) -> None:
    write_events(tmp_path, EVENTS)
    remaining = [getattr(owner, step)] * calls_before

    def fail(*arguments: object, **options: object) -> object:
        if not remaining:
            raise OSError(errno.ENOSPC, "No space left on device")
        return remaining.pop()(*arguments, **options)

    with monkeypatch.context() as patch, pytest.raises(Unavailable, match="cannot import the history of alerts"):
        patch.setattr(owner, step, fail)
        migrate_files(tmp_path)
    assert not (tmp_path / Layout.EPISODES).exists()
    migrate_files(tmp_path)
    assert stored(tmp_path) == expected()
    with Journal.open(tmp_path / Layout.EPISODES) as journal:
        assert journal.next_offset == len(expected())
    assert sorted(path.name for path in (tmp_path / Layout.SYSTEM_FOLDER).iterdir()) == ["data", "episodes"]
