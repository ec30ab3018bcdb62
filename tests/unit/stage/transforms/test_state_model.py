"""The state store and its changelog in a real broker, compared with two dictionaries over random transactions."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.model.stage.positions import Position
from headworks.stage.run_context import RunContext, current_run, run_context
from headworks.stage.transforms.state_store import ENTRY_BYTES, Checkpoint, StateStore, remember_changelog
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record
from support.inside import Inside
from support.log_batches import NOW_MS

TOPIC = "stage.state"
KEYS = [b"", b"k", b"kk", b"checkpoint", b"\xff"]
VALUES = [None, None, b"", b"1", b"2", b"a longer value"]


@pytest.fixture
def client(tmp_path: Path) -> Iterator[KafkaClient]:
    with Inside(tmp_path) as broker, broker.cluster() as client:
        yield client


def change_randomly(store: StateStore, model: dict[bytes, bytes], generator: random.Random) -> None:
    """Make the writes of one transaction, often several to the same key."""
    before = dict(model)
    has_changed = False
    for _ in range(generator.randrange(8)):
        if generator.random() < 0.05:
            store.clear()
            model.clear()
        else:
            key = generator.choice(KEYS)
            value = generator.choice(VALUES)
            store.put(key, value)
            model.pop(key, None)
            if value is not None:
                model[key] = value
        has_changed = has_changed or model != before
        assert_state(store, model, has_changes=has_changed)


def assert_state(store: StateStore, model: dict[bytes, bytes], *, has_changes: bool = False) -> None:
    assert store.entries == model
    assert store.size_bytes == sum(ENTRY_BYTES + len(key + value) for key, value in model.items())
    assert store.has_changes == has_changes


def incidents_on_load(client: KafkaClient) -> list[str]:
    incidents = list[str]()
    StateStore("sql").load(client, TOPIC, incidents.append)
    return incidents


@pytest.mark.parametrize("seed", range(3))
def test_the_state_matches_the_model(client: KafkaClient, seed: int) -> None:
    generator = random.Random(seed)
    assert incidents_on_load(client) == []
    store = StateStore("sql")
    writer = client.transactions("stage")
    committed = dict[bytes, bytes]()
    checkpoint = None
    for offset in range(30):
        current = dict(committed)
        change_randomly(store, current, generator)
        positions = {0: Position(offset, "source")}
        writer.append(TOPIC, store.changelog(positions, NOW_MS))
        outcome = generator.choice(["commit", "commit", "rollback", "crash"])
        if outcome == "commit":
            writer.commit("stage", {(TOPIC, 0): offset})
            store.commit()
            committed = current
            checkpoint = Checkpoint("sql", len(committed), positions)
        elif outcome == "rollback":
            writer.abort()
            store.rollback()
        else:
            writer = client.transactions("stage")  # fences its predecessor
            store = generator.choice([store, StateStore("sql")])
            assert store.load(client, TOPIC, pytest.fail) == checkpoint
        assert_state(store, committed)


def test_the_changelog_has_the_last_value_of_each_key_and_then_a_checkpoint() -> None:
    store = StateStore("sql")
    store.put(b"a", b"1")
    store.put(b"a", b"2")
    assert store.changelog({0: Position(7, "source")}, NOW_MS) == [
        Record(b"ka", b"2", (), NOW_MS),
        Record(b"checkpoint", b'{"kind":"sql","keys":1,"positions":{"0":[7,"source"]}}', (), NOW_MS),
    ]


@pytest.mark.parametrize(("keys", "note", "matches"), [(0, "source", True), (1, "source", False), (0, "other", False)])
def test_a_checkpoint_matches_by_key_count_and_source(keys: int, note: str, matches: bool) -> None:
    positions = {0: Position(9, "source")}
    assert StateStore("sql").matches(Checkpoint("sql", keys, {0: Position(1, note)}), positions) == matches
    assert not StateStore("sql").matches(None, positions)


@pytest.mark.parametrize(
    ("record", "is_reported"),
    [
        (Record(b"ka", None), True),
        (Record(b"kb", b"1"), True),
        (Record(b"foreign", b"1"), False),
        (Record(b"checkpoint", b"{"), False),
        (Record(b"checkpoint", None), False),
    ],
)
def test_a_changed_number_of_keys_is_reported(client: KafkaClient, record: Record, is_reported: bool) -> None:
    store = StateStore("sql")
    store.load(client, TOPIC, pytest.fail)
    store.put(b"a", b"1")
    client.producer().append(TOPIC, [*store.changelog({}, NOW_MS), record])
    assert len(incidents_on_load(client)) == int(is_reported)


def test_a_deleted_changelog_is_reported(client: KafkaClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The system process is unavailable, so the stage keeps its facts in memory."""
    monkeypatch.setenv("HEADWORKS_SOCKET", str(tmp_path / "socket"))
    monkeypatch.setenv("HEADWORKS_TOKEN", "token")
    token = run_context.set(RunContext(current_run().unit))
    try:
        remember_changelog(TOPIC)
        remember_changelog("other.state")
        assert list(current_run().facts.pending.values()) == ["written", "written"]
        (incident,) = incidents_on_load(client)
    finally:
        run_context.reset(token)
    assert f"the state in {TOPIC} was deleted" in incident


@pytest.mark.parametrize("was_created_by_a_write", [False, True])
def test_retention_cannot_delete_the_changelog(client: KafkaClient, was_created_by_a_write: bool) -> None:
    if was_created_by_a_write:
        client.create_topic(TOPIC, 1, {})
    assert incidents_on_load(client) == []
    assert client.topic_configs(TOPIC)["cleanup.policy"] == "compact"
    assert len(client.topics()[TOPIC].partitions) == 1


def test_the_settings_of_a_compacted_changelog_are_kept(client: KafkaClient) -> None:
    client.create_topic(TOPIC, 1, {"cleanup.policy": "compact", "segment.ms": "60000"})
    assert incidents_on_load(client) == []
    assert client.topic_configs(TOPIC)["segment.ms"] == "60000"
