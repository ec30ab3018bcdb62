"""Which slot a stage with a table source continues, as homes are copied and stages move between nodes."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from headworks.connector_api.claims import Claim, Slot
from headworks.errors import Refused
from headworks.model.specs import UnitSpec
from headworks.model.stage.home import StageHome
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.stage.positions.choice import Choice, choose, first_key
from headworks.stage.positions.writer import Reach, Writer
from headworks.streams import epochs
from headworks.system.requests.renamed_stages import check_renamed
from headworks.system.stage import history as stage_history
from headworks.system.stage import memory as stage_memory

STORED = Claim("out", "sales", "id", "address", "location", platform="plant", machine="a", origin="a1", epoch="a2")
SAME_HOME, OLDER_COPY, OTHER_HOME = ["a1", "a2", "a3"], ["a1", "c1"], ["b1"]
MOVABLE = StageHome(is_clustered=True, placement="chosen")
EVERY = StageHome(is_clustered=True, placement="every")
ALONE = StageHome()


def outcome(stored: Claim | None, epochs: list[str], reach: Reach, home: StageHome, **changes: Any) -> str:
    writer = Writer(replace(STORED, origin=epochs[-1], epoch=epochs[-1], **changes), reach, epochs, home)
    choice = choose(writer, [Slot("key", stored.text if stored else "", {0: Position(7)})], "key")
    return "ask" if choice.question else "warn" if choice.warning else "continue" if choice.slot else "new"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "continue"),
        ({"address": "respelled"}, "continue"),
        ({"location": "next release"}, "continue"),
        ({"host": "new container"}, "continue"),
        ({"address": "other", "location": "other"}, "ask"),
        ({"by": "updated_at"}, "ask"),
        ({"table": "other"}, "new"),
        ({"target": "other"}, "new"),
        ({"restore": "1"}, "warn"),
        ({"machine": "clone"}, "warn"),
    ],
)
@pytest.mark.parametrize("home", [ALONE, EVERY])
def test_the_position_choice_follows_changes_within_a_home(
    home: StageHome, changes: dict[str, str], expected: str
) -> None:
    assert outcome(STORED, SAME_HOME, "file", home, **changes) == expected


@pytest.mark.parametrize(
    ("home", "expected"),
    [(ALONE, ["new", "new", "ask"]), (EVERY, ["new", "new", "continue"]), (MOVABLE, ["ask", "continue", "continue"])],
)
def test_the_position_choice_on_another_machine_depends_on_source_locality(
    home: StageHome, expected: list[str]
) -> None:
    reaches: list[Reach] = ["file", "loopback", "network"]
    assert [outcome(STORED, OTHER_HOME, reach, home, machine="b") for reach in reaches] == expected


def test_a_host_name_may_resolve_to_another_database_on_each_node() -> None:
    assert outcome(STORED, OTHER_HOME, "network", EVERY, location="other") == "new"


def test_a_replaced_or_outdated_home_asks_unless_its_source_is_remote() -> None:
    assert outcome(STORED, OTHER_HOME, "file", ALONE) == outcome(STORED, OLDER_COPY, "file", ALONE) == "ask"
    assert outcome(STORED, OLDER_COPY, "network", ALONE) == "continue"


def test_a_running_stage_forks_at_its_own_position_when_a_clone_takes_its_slot() -> None:
    taken = Slot("key", replace(STORED, epoch="c1").text, {0: Position(9)})
    held = Slot("key", STORED.text, {0: Position(7)})
    choice = choose(Writer(STORED, "file", SAME_HOME, ALONE), [taken], "key", held)
    assert choice.fork_at == held.positions and choice.warning


def test_a_writer_keeps_its_name_for_downstream_windows_unless_it_is_a_clone() -> None:
    slot, restored = Slot("key", STORED.text, {}), replace(STORED, restore="1")
    assert first_key(Writer(STORED, "file", SAME_HOME, ALONE), Choice(), [slot]) == "key"
    assert first_key(Writer(restored, "platform", OLDER_COPY, ALONE), Choice(slot, {}), [slot]) == "key"
    assert not first_key(Writer(STORED, "platform", SAME_HOME, ALONE), Choice(slot, {}), [slot])
    assert not first_key(Writer(STORED, "file", OTHER_HOME, ALONE), Choice(), [slot])


def stage(source: str, target: str = "out") -> UnitSpec:
    return UnitSpec(
        app="main", name="copy", kind="service", command=("stage",), directory="/", stage=StageSpec(source, (target,))
    )


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("sqlite:./till.db?by=id&table=Sales", "continue"),
        ("sqlite:till.db?table=refunds&by=id", "new"),
        ("sqlite:other.db?table=sales&by=id", "ask"),
    ],
)
def test_an_unclaimed_position_is_of_the_source_before_the_upgrade(tmp_path: Path, source: str, expected: str) -> None:
    (tmp_path / "runtime/system").mkdir(parents=True)
    for configured in ("sqlite:till.db?table=sales&by=id", source):
        stage_history.create(tmp_path, [stage(configured)])
    home = stage_history.stage_home(tmp_path, stage_history.load(tmp_path), "plant", stage(source))
    assert outcome(None, home.epochs, "file", home) == expected


def test_the_epoch_of_a_claim_outlasts_any_number_of_starts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(epochs, "EPOCHS_MAX", 3)
    (tmp_path / "runtime/system").mkdir(parents=True)
    start = stage_history.current.__wrapped__
    unclaimed, claimed = (start(tmp_path).epochs[-1] for _ in range(2))
    stage_memory.store(tmp_path, "main.copy", {"claim:1": f"{claimed.id} {claimed.id}"}, {"main.copy"})
    for _ in range(5):
        history = start(tmp_path).epochs
    assert history[0] == claimed and unclaimed not in history and len(history) == 4


def test_an_unclaimed_position_may_be_of_another_device() -> None:
    assert outcome(None, OTHER_HOME, "file", ALONE) == "ask"
    assert outcome(None, OTHER_HOME, "network", MOVABLE) == "continue"
    adopted = replace(STORED, adopted=True)
    assert outcome(adopted, OTHER_HOME, "file", StageHome(legacy_change="none"), machine="b") == "ask"
    assert outcome(adopted, OTHER_HOME, "file", ALONE, machine="b") == "new"


def test_a_respelled_target_in_the_cluster_of_its_source_is_refused() -> None:
    for before, after in (
        (stage("raw", "out"), stage("raw", "shared:out")),
        (stage("kafka://a/raw", "kafka://a/out"), stage("kafka://b/raw", "kafka://b/out")),
    ):
        with pytest.raises(Refused, match="all records again"):
            check_renamed({"main/copy": before}, {"main/copy": after})
    check_renamed({"main/copy": stage("raw", "kafka://a/out")}, {"main/copy": stage("raw", "kafka://b/out")})
