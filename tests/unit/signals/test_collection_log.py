"""Recording collection spans, copying them to a server, and following them to derived topics."""

import msgspec
import pytest
from msgspec.structs import replace

from headworks.model.signals.device_readings import SourceStatus
from headworks.model.signals.spans import CollectingSources, Enrolment, Span
from headworks.model.signals.validity import ON_CHANGE, Timing
from headworks.model.state import State
from headworks.signals import collection_log
from headworks.signals.collection_log import CollectionLog, CollectionRecorder
from headworks.signals.collection_topics import TopicGraph
from headworks.signals.states import StageDevices, StageSettings
from headworks.signals.timelines import Timelines
from headworks.stage.signals.feed import DeviceFeed
from headworks.streams.log.record_batch import Record
from headworks.system.health.sources import dead_letters
from support.config import loaded_from
from support.spans import source

SUBSCRIPTION = SourceStatus(is_exhaustive=True, reports_changes=True)


class Node:
    """The wall clock equals the monotonic one, plus `offset_s`."""

    def __init__(self):
        self.now_s, self.offset_s, self.devices = 100, 0, None
        self.recorder = CollectionRecorder(CollectionLog(), self.now_ms)
        self.start()

    @property
    def now_ms(self):
        return (self.now_s + self.offset_s) * 1000

    @property
    def source(self):
        (recorded,) = self.recorder.log.sources.values()
        return recorded

    @property
    def spans(self):
        return [(span.start_ms // 1000, span.end_ms // 1000, span.recovery) for span in self.source.spans]

    def start(self):
        self.feed, self.confirmed = DeviceFeed("readings", "opcua", {}, lambda: self.now_s), 0
        self.status = replace(SUBSCRIPTION, connected_s=self.now_s)

    def run(self, seconds, *keys, is_heard=True):
        for elapsed_s in range(0, seconds + 1, 10):
            self.now_s += 10 * bool(elapsed_s)
            self.feed.observe(self.status)
            if keys and not elapsed_s:
                self.feed.add([Record(key.encode(), b'{"value":1.5}', (), self.now_ms) for key in keys])
            if is_heard:
                self.report()

    def report(self):
        update = self.feed.update_after(self.confirmed)
        self.devices = self.devices or StageDevices(update, StageSettings())
        self.devices.apply(update)
        self.confirmed = self.devices.header.after
        self.recorder.observe("main/in", self.devices, self.now_s, self.now_ms)
        self.recorder.enrol({"main/in": self.devices}, TopicGraph((), shares_topics=False), self.now_ms)

    def restart_system_process(self):
        self.recorder = CollectionRecorder(copied(self.recorder.log), self.now_ms)


def copied(value):
    return msgspec.json.decode(msgspec.json.encode(value), type=type(value))


def fetch(copy, log):
    changes = copied(CollectingSources(log.changes_after(copy.revision), log.revision))
    copy.merge(changes)
    return changes


def test_a_span_continues_while_only_the_system_process_is_down():
    node = Node()
    node.run(60, "a")
    node.run(300, is_heard=False)
    node.restart_system_process()
    assert node.spans == [(100, 160, "none")] and not node.source.is_open
    node.run(10)
    assert node.spans == [(100, 470, "none")] and node.source.is_open


def test_a_span_ends_at_the_last_report_of_a_silent_stage():
    node = Node()
    node.run(60, "a")
    node.recorder.close_silent(node.now_s + 20, node.now_ms)
    assert node.source.is_open
    node.recorder.close_silent(node.now_s + 30, node.now_ms)
    assert node.spans == [(100, 160, "none")] and not node.source.is_open


def test_a_span_ends_when_its_stage_stops():
    node = Node()
    node.run(60, "a")
    node.now_s += 7
    node.feed.stop()
    node.report()
    assert node.spans == [(100, 167, "none")] and not node.source.is_open


def test_time_that_the_clock_skips_was_not_collected():
    node = Node()
    node.run(60, "a")
    node.offset_s = 3600
    node.run(20)
    assert node.spans == [(100, 160, "none"), (3760, 3780, "values")]


def test_a_device_that_leaves_the_list_is_dropped():
    node = Node()
    node.run(60, "a", "b")
    node.now_s += 5
    node.start()
    node.run(10, "a")
    changes = [(entry.from_ms // 1000, entry.timing, entry.keys) for entry in node.source.enrolments]
    assert changes == [(100, ON_CHANGE, ["a", "b"]), (165, None, ["b"])]


def test_a_running_source_needs_no_exchange_and_a_restart_sends_no_keys():
    node, copy = Node(), CollectionLog()
    node.run(60, "a")
    fetch(copy, node.recorder.log)
    node.run(600, "a")
    assert node.recorder.log.revision == copy.revision
    copy.extend(node.now_ms)
    assert copy == node.recorder.log
    node.now_s += 100
    node.start()
    node.run(10, "a")
    assert not fetch(copy, node.recorder.log).sources[0].enrolments
    assert copy == node.recorder.log


def test_a_server_keeps_the_spans_of_a_node_that_was_replaced():
    node, copy = Node(), CollectionLog()
    node.run(60, "a")
    fetch(copy, node.recorder.log)
    fetch(copy, CollectionLog(revision=copy.revision + 1))
    copy.extend(10**9)
    assert [(span.start_ms, span.end_ms) for span in copy.sources["main/in readings"].spans] == [(100_000, 160_000)]


def test_an_edge_node_speaks_only_for_its_own_topics():
    topics = {"shared:readings": "copied", "shared:payroll": "copied"}
    claimed = [replace(source((0, 9)), topics=topics, origin="south"), source((0, 9), name="load", is_load=True)]
    copy = CollectionLog()
    for writable in (["readings"], []):
        copy.merge(copy.of_edge_node(CollectingSources(claimed, 1), "north", writable))
        assert [(item.topics, item.origin) for item in copy.sources.values()] == [
            ({"shared:readings": "copied"}, "north")
        ]


def test_the_limit_drops_the_shortest_spans_and_hides_no_outage(monkeypatch):
    monkeypatch.setattr(collection_log, "SPANS_MAX", 10)
    lengths = [1, 50, 50, 2, 50, 50, 3, 50, 50, 50, 1]
    flapping = source(*((100 * number, 100 * number + length, "history") for number, length in enumerate(lengths)))
    CollectionLog({"in": flapping}).prune()
    assert [span.start_ms // 100 for span in flapping.spans] == [0, 1, 2, 4, 5, 7, 8, 9, 10]
    assert [span.start_ms // 100 for span in flapping.spans if span.recovery == "none"] == [4, 7]


def test_the_limits_keep_the_newest_keys_and_sources(monkeypatch):
    monkeypatch.setattr(collection_log, "ENROLLED_KEYS_MAX", 4)
    monkeypatch.setattr(collection_log, "SOURCES_MAX", 1)
    growing = replace(source((0, 9)), enrolments=[Enrolment(at, ON_CHANGE, [str(at)], at) for at in range(5)])
    log = CollectionLog({"main/in": growing, "old": replace(growing, name="old", spans=[Span(0, 5)])})
    log.prune()
    assert [*log.sources] == ["main/in"] and [entry.keys for entry in growing.enrolments] == [["3"], ["4"]]


def test_devices_whose_interval_changes_often_do_not_displace_the_kind_of_a_steady_one(monkeypatch):
    monkeypatch.setattr(collection_log, "ENROLLED_KEYS_MAX", 6)
    changing = [Enrolment(at, Timing("sampled", at, 3 * at), ["restless"], at) for at in range(1, 7)]
    full = replace(source((0, 9)), enrolments=[Enrolment(0, ON_CHANGE, ["restless", "steady"], 0), *changing])
    CollectionLog({"main/in": full}).prune()
    assert full.enrolments == [Enrolment(0, ON_CHANGE, ["steady"], 0), *changing[-2:]]


def test_outages_reach_derived_topics(tmp_path):
    text = """
    platform: plant
    topics: {raw: {}, copied: {}, scaled: {}, elsewhere: {}}
    stages:
      copy: {from: raw, to: copied}
      scale: {from: copied, sql: "select kw * 1000 as watts from records", to: scaled}
      select: {from: scaled, sql: "select * from records where watts > 0", to: selected}
      other: {from: elsewhere, to: unrelated}
    """
    units = loaded_from(tmp_path, text.replace("\n    ", "\n")).spec.units.values()
    reached = {"raw": "copied", "copied": "copied", "scaled": "mapped", "selected": "reduced"}
    assert TopicGraph(units, shares_topics=False).reached_from({"raw": "copied"}) == reached
    shared = TopicGraph(units, shares_topics=True).reached_from({"shared:raw": "copied"})
    assert shared == {f"shared:{name}": derivation for name, derivation in reached.items()}
    assert TopicGraph(units, shares_topics=False).reached_from({"shared:raw": "copied"}) == {"shared:raw": "copied"}


def test_a_topic_has_the_length_of_the_windows_that_reach_it(tmp_path):
    text = """
    platform: plant
    topics: {raw: {}}
    stages:
      program: {from: raw, command: [cat], to: [copies, mixed]}
      window: {from: copies, window: 10s, sql: "select key, avg(u) as u from records group by key", to: [means, mixed]}
      after: {from: means, command: [cat], to: scaled}
      changes: {from: means, sql: "select * from records where u is not previous.u", to: changes}
    """
    graph = TopicGraph(loaded_from(tmp_path, text.replace("\n    ", "\n")).spec.units.values(), shares_topics=False)
    lengths_s = {"raw": 0, "copies": 0, "means": 10, "scaled": 10, "changes": None, "mixed": None}
    assert {topic: graph.window_s(topic) for topic in lengths_s} == lengths_s


@pytest.mark.parametrize(
    ("target", "advice"), [("means", "increase the `late` of means"), ("parquet:means", "hw stage recompute means")]
)
def test_late_records_get_advice_that_their_stage_accepts(tmp_path, target, advice):
    stage = f'{{from: raw, window: 10s, sql: "select avg(u) as u from records", to: "{target}"}}'
    spec = loaded_from(tmp_path, f"platform: plant\ntopics: {{raw: {{}}}}\nstages:\n  means: {stage}\n").spec
    assert dead_letters._recompute(State(spec=spec), "main.means", 0).startswith(advice)


def test_a_retired_sampled_device_is_enrolled_again_when_it_sends():
    node = Node()
    node.status = SourceStatus(connected_s=node.now_s)
    node.run(10)
    node.devices.settings = StageSettings(interval_s=5)
    node.run(10, "a", "b")
    node.devices.remove("a")
    node.recorder.retire("a", "", node.now_ms)
    node.run(20)

    def enrolled():
        timelines = Timelines([node.source], "readings")
        return [key for key in "ab" if timelines.is_enrolled(key, node.now_ms)]

    assert enrolled() == ["b"]
    node.run(10, "a")
    assert enrolled() == ["a", "b"]
