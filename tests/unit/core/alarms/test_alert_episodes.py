"""The limits of the episode log, its journal, and its exchange between nodes."""

import pytest
from msgspec.structs import replace

from headworks.core.alarms import episode_exchange
from headworks.core.alarms.episode_exchange import Link, accept, offer
from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.episode_recording import EpisodeRecording, RuleSource
from headworks.errors import Refused
from headworks.model.alarms.alerts import Alert, Occurrence, Problem
from headworks.model.alarms.episodes import NOTES_MAX, Episode, EpisodeNote, Notified
from headworks.model.alarms.notifications import Notice
from headworks.model.alarms.rules import RuleSpec, Violation
from headworks.streams.log.journal import Journal
from headworks.streams.log.segment import base_offsets, size_of
from headworks.system.alarms import episode_journal as journals
from headworks.system.alarms.episode_journal import EpisodeJournal

NOTE = EpisodeNote(5.0, "ann", "valve")
HOT = RuleSource(RuleSpec("hot"), "readings")


def episode(number: int, key: str = "p", **fields) -> Episode:
    ended = Episode(f"{key}{number}", f"rule:hot:{key}", number, "hot", "info", number, number, number + 0.5)
    return replace(ended, **fields)


def log_of(*episodes: Episode) -> EpisodeLog:
    log = EpisodeLog()
    for item in episodes:
        log.put(item, 1.0)
    return log


def synchronize(server: EpisodeLog, other: EpisodeLog, name: str, *, is_edge: bool = False) -> None:
    outward, inward, sent = Link("a", name, is_edge), Link(name, "a"), server.marks.revision
    for _ in range(6):
        request = offer(server, outward, sent)
        accept(other, inward, request, 9.0)
        response = offer(other, inward, request.received)
        accept(server, outward, response, 9.0)
        sent = response.received
    assert not request.episodes and not response.episodes


def test_chatter_is_deleted_before_other_open_or_annotated_episodes():
    kept = [episode(1, "rare"), episode(2, resolved_at=None), episode(3, notes=(NOTE,))]
    log = log_of(*kept, *(episode(number, needs_ack=True) for number in range(100, 3, -1)))
    assert not log.prune(100)
    log.put(episode(101), 1.0)
    assert log.prune(100)
    assert sorted(item.serial for item in log.episodes.values()) == [1, 2, 3, *range(15, 102)]
    assert (log.marks.pruned_at, log.open, log.unsaved) == (14.5, {"p2"}, log.episodes.keys())
    assert len(list(log.of("rule:hot:p"))) == 89 and len(log.awaiting("rule:hot:p")) == 86


def test_without_chatter_the_oldest_episodes_are_deleted():
    log = log_of(*(episode(number, f"pair{number // 2}-") for number in range(101)))
    log.marks.pruned_at, log.unsaved = 50.0, set()
    assert log.prune(100) and [item.serial for item in log.episodes.values()] == list(range(11, 101))
    assert (log.marks.pruned_at, log.unsaved) == (50.0, set())


def test_notes_are_limited_and_outlast_a_withdrawn_acknowledgement():
    log = log_of(episode(1, needs_ack=True))
    withdrawn = log.acknowledge(log.acknowledge(log.episodes["p1"], "ann", "valve", 5.0), "", "", 6.0)
    assert [action.note for action in withdrawn.actions] == ["valve"]
    assert list(log.ended_unacknowledged()) == [(withdrawn, 1)]
    with pytest.raises(Refused, match="at most"):
        log.add_note(replace(withdrawn, notes=(NOTE,) * NOTES_MAX), NOTE)


def test_a_compaction_loses_nothing_even_if_it_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(journals, "BATCH_BYTES", 300)
    monkeypatch.setattr(journals, "SUPERSEDED_MIN", 5)
    log, journal = log_of(*map(episode, range(10))), EpisodeJournal(tmp_path)
    log.marks.received["b"] = 7
    for _ in range(3):
        assert not journal.needs_compaction(10)
        log.add_note(log.episodes["p1"], NOTE)
        journal.append(list(log.episodes.values()), log.marks, 1.0)
    assert journal.needs_compaction(10)
    before = size_of(tmp_path)

    def fail(*_, **__):
        raise OSError("no space")

    with monkeypatch.context() as patch, pytest.raises(OSError, match="no space"):
        patch.setattr(Journal, "sync", fail)
        journal.compact([], log.marks, 2.0)
    assert EpisodeJournal(tmp_path).load().episodes == log.episodes
    journal.compact(list(log.episodes.values()), log.marks, 3.0)
    journal.close()
    loaded = EpisodeJournal(tmp_path).load()
    assert (list(loaded.episodes.items()), loaded.marks) == (list(log.episodes.items()), log.marks)
    assert len(base_offsets(tmp_path)) == 1
    assert size_of(tmp_path) < before / 2 and not journal.needs_compaction(10)


def test_a_write_may_exceed_a_segment(tmp_path, monkeypatch):
    monkeypatch.setattr(journals, "BATCH_BYTES", 1000)
    monkeypatch.setattr(journals, "KEEP", replace(journals.KEEP, segment_bytes_max=4096))
    log, journal = log_of(*map(episode, range(100))), EpisodeJournal(tmp_path)
    journal.append(list(log.episodes.values()), log.marks, 1.0)
    journal.close()
    assert len(base_offsets(tmp_path)) > 1 and EpisodeJournal(tmp_path).load().episodes == log.episodes


def test_concurrent_changes_merge_and_a_replaced_node_gets_its_history_back(monkeypatch):
    monkeypatch.setattr(episode_exchange, "BATCH_MAX", 2)
    a, b = EpisodeLog(), log_of(*map(episode, range(5)), episode(9, is_shared=True))
    synchronize(a, b, "b")
    assert [item.about for item in a.episodes.values()] == ["rule:hot:p@b"] * 5
    a.acknowledge(a.add_note(a.episodes["p1"], NOTE), "bob", "", 7.0)
    b.add_note(replace(b.episodes["p1"], peak=99.0, version=1), replace(NOTE, by="cat"))
    synchronize(a, b, "b")
    synchronize(a, replaced := EpisodeLog(), "b")
    for item in (log.episodes["p1"] for log in (a, b, replaced)):
        assert (item.peak, item.taken_by, [note.by for note in item.notes]) == (99.0, "bob", ["ann", "cat"])
    assert len(list(replaced.of("rule:hot:p"))) == 5


def test_an_edge_node_reads_and_changes_only_its_own_episodes():
    server = log_of(episode(1), episode(2, "q@other"))
    before = dict(server.episodes)
    edge = log_of(episode(1, version=9), episode(3, "q@other"), episode(5, text="x" * 300_000), episode(4))
    synchronize(server, edge, "box", is_edge=True)
    assert server.episodes.pop("p4").node == "box" and server.episodes == before and len(edge.episodes) == 4
    with pytest.raises(Refused, match="episodes of box"):
        accept(server, Link("a", "box", is_edge=True), episode_exchange.EpisodeExchange(episodes=({"id": 1},)), 9.0)


def test_a_rule_that_moves_to_another_node_continues_its_episode():
    old, new = EpisodeRecording(EpisodeLog()), EpisodeRecording(EpisodeLog())
    violation = Violation("id", 1, "p", since_at=1.0, raised_at=1.0)
    old.record_violation(HOT, violation, {}, 1.0)
    synchronize(new.log, old.log, "b")
    new.record_violation(HOT, replace(violation, resolved_at=4.0, outcome="recovered"), {}, 10.0)
    new.record_violation(HOT, violation, {}, 11.0)  # the topic is read again
    old.observe({}, (), (), 20.0)
    assert not old.log.open
    synchronize(new.log, old.log, "b")
    assert [(item.about, item.resolved_at) for item in old.log.episodes.values()] == [("rule:hot:p@a", 4.0)]


def test_a_message_may_precede_the_episode_of_another_node():
    server = EpisodeRecording(EpisodeLog())
    copy = Alert(Problem("rule:hot:p@box", "hot", shared=True, occurrence=Occurrence(1, 1.0)), 2.0, 2.0, 2.0)
    server.record_delivery("chat", [Notice("AlertRaised", copy, "hot", 2.0)], 3.0)
    synchronize(server.log, log_of(episode(1, alert_since_at=1.0, resolved_at=None)), "box", is_edge=True)
    server.match_deliveries(9.0)
    assert server.log.episodes["p1"].notified == (Notified(3.0, "chat", "alert"),)
    server.end_orphans({"box"}, 10.0)
    assert server.log.open
    server.end_orphans((), 11.0)
    assert server.log.episodes["p1"].outcome == "unknown"
