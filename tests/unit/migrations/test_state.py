"""The state of an older home is converted once, atomically, and so that nothing restarts."""

import asyncio
import json
import sqlite3
import tarfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from headworks.config import load, plan
from headworks.connector_api.claims import digest
from headworks.core.apply_config import with_derived
from headworks.core.releases.deployed_apps import from_files
from headworks.core.turn import Turn
from headworks.errors import Corrupt, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.migrations.copied_queries import copy_conditions
from headworks.migrations.notes import notes
from headworks.migrations.older_command import current_request
from headworks.migrations.specs import expanded_query
from headworks.migrations.state import ConvertedState
from headworks.migrations.store_tables import migrate_tables
from headworks.model.alarms.rules import RuleSpec
from headworks.model.codec import decode_state
from headworks.model.digests import config_digest, run_digest
from headworks.model.home_format import FORMAT
from headworks.model.keys import PLATFORM_KEY, instance_key, previous_key, release_key, spec_key
from headworks.model.releases.releases import Release
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import TASK_RESTART, PlatformSpec, Restart, TopicSchema, TopicSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import Instance, PreviousSpec, Run, State
from headworks.operations.backup.writing import stored_state
from headworks.operations.self_update.upgrade_notes import own_notes
from headworks.records.sql.statements import query_problem
from headworks.store.sqlite.backup import SqliteSnapshot, format_of
from headworks.store.sqlite.tables import Tables
from headworks.system.cluster.store.store_location import with_texts
from headworks.system.journals.event_history import History
from headworks.system.loop.state_store import StateStore
from headworks.system.loop.stored_state import state_entries
from headworks.system.requests.validate_release import check_usable
from headworks.system.startup.store_repair import open_store_of
from support.older_homes import HOMES
from support.store import asynchronous

SLEEP = asyncio.sleep
RULE = {"name": "r", "when": "a / 2 > 1", "until": "a / 3 < 1", "by": "id / 10"}
UNVERSIONED = "9fc39e59/unversioned"
ALL_HOMES = sorted(str(path.parent.relative_to(HOMES)) for path in HOMES.rglob("home.tar.xz"))
OLD_RUN, OLDER_RUN, OLDEST_RUN, OLD_CONFIG, OLDER_CONFIG = "a" * 16, "b" * 16, "c" * 16, "d" * 32, "e" * 32


def unpacked(name: str, directory: Path) -> Path:
    """The parts of a stored home that the conversion reads."""
    with tarfile.open(HOMES / name / "home.tar.xz") as packed:
        wanted = tuple(f"home/{path}" for path in (Layout.STORE_FOLDER, Layout.APPS, Layout.APPLIED_FILES))
        packed.extractall(directory, [item for item in packed if item.isfile() and item.name.startswith(wanted)])
    return directory / "home"


@pytest.fixture
def home(tmp_path: Path) -> Path:
    return unpacked(UNVERSIONED, tmp_path)


@asynccontextmanager
async def opened(home: Path, *, is_on_trial: bool = False) -> AsyncIterator[StateStore]:
    store, _ = await open_store_of(home)
    history = History(home / Layout.SYSTEM_FOLDER)
    try:
        yield StateStore(store, history, home, is_on_trial=is_on_trial)
    finally:
        await history.finish()
        await store.close()


async def loaded(home: Path, *, is_on_trial: bool = False) -> State:
    async with opened(home, is_on_trial=is_on_trial) as state_store:
        return await state_store.load()


def entries_of(home: Path) -> dict[str, bytes]:
    with closing(SqliteSnapshot(home / Layout.STORE_FILE)) as snapshot:
        snapshot.take()
        return dict(state_entries(snapshot))


def stored_parts(state: State) -> tuple[Any, ...]:
    return state.spec, state.instances, state.releases, state.previous, state.trigger_states, state.deployments


@pytest.mark.parametrize("name", ALL_HOMES)
@asynchronous
async def test_each_stored_home_is_converted_once_and_restarts_nothing(tmp_path: Path, name: str) -> None:
    home = unpacked(name, tmp_path)
    read_beforehand, keys = stored_state(home), entries_of(home).keys()
    state = await loaded(home)
    assert format_of(home / Layout.STORE_FILE) == FORMAT and entries_of(home).keys() == keys
    assert stored_parts(state) == stored_parts(read_beforehand) == stored_parts(await loaded(home))
    assert state.spec.digest == config_digest(from_files(state))
    digests = with_derived(state).index.digests
    runs = [(instance.unit, run) for instance in state.instances.values() if (run := instance.run or instance.last)]
    assert runs and all(run.digest == digests[unit] for unit, run in runs)
    assert own_notes(home) == ""


@asynchronous
async def test_stages_rules_and_releases_of_version_1_keep_truncating(home: Path) -> None:
    state = await loaded(home)
    stages = {name: unit.stage for name, unit in state.spec.units.items()}
    assert "scrap // total" in stages["main/rate"].sql and "total // 8" in stages["quality/yield"].sql
    assert stages["main/alert-scrap"].rule.when.startswith("scrap // total")
    queries = {
        release.name: release.spec.units["quality/yield"].stage.sql.partition("\n--")[0]
        for release in state.releases.values()
        if release.app == "quality"
    }
    assert {name: sql.rpartition("total // ")[2][0] for name, sql in queries.items()} == {
        "1.0": "6",
        "1.1": "7",
        "1.2": "8",
    }
    assert not any(release.unusable for release in state.releases.values())
    assert json.loads((home / Layout.APPLIED_FILES).read_bytes())["digest"] == state.spec.digest


@asynchronous
async def test_a_release_that_cannot_be_converted_is_kept_and_refused(home: Path) -> None:
    (home / "modules/quality/version/1.0/yield.sql").unlink()
    assert "quality 1.0 cannot be activated again" in own_notes(home)
    await loaded(home)
    releases = {release.name: release for release in (await loaded(home)).releases.values()}
    assert releases["1.0"].spec.units["quality/yield"].stage.sql == "${file:${version_dir}/yield.sql}"
    assert "//" in releases["1.0"].spec.units["quality/alert-waste"].stage.rule.when
    check_usable(releases["1.1"])
    with pytest.raises(Refused, match=r"cannot activate quality 1.0: the query of quality/yield.*does not exist"):
        check_usable(releases["1.0"])


@asynchronous
async def test_an_interrupted_migration_changes_nothing_and_is_repeated(home: Path, tmp_path: Path) -> None:
    before, old_format = entries_of(home), format_of(home / Layout.STORE_FILE)
    expected = stored_parts(await loaded(unpacked(UNVERSIONED, tmp_path / "reference")))

    def fail_after_writing(tables: Tables, txn: Any, format: int) -> None:
        migrate(tables, txn, format)
        raise sqlite3.OperationalError("the power is cut")

    async def give_up(_: float) -> None:
        raise InterruptedError

    migrate = Tables.migrate
    with pytest.MonkeyPatch.context() as patch, pytest.raises(InterruptedError):
        patch.setattr(Tables, "migrate", fail_after_writing)
        patch.setattr("headworks.system.loop.state_store.asyncio.sleep", lambda s: give_up(s) if s else SLEEP(s))
        await loaded(home)
    assert (entries_of(home), format_of(home / Layout.STORE_FILE)) == (before, old_format)
    state = await loaded(home)
    assert stored_parts(state) == expected
    assert json.loads((home / Layout.APPLIED_FILES).read_bytes())["digest"] == state.spec.digest


@asynchronous
async def test_a_trial_writes_only_what_the_previous_release_reads_in_the_same_way(home: Path) -> None:
    before, applied = entries_of(home), (home / Layout.APPLIED_FILES).read_bytes()
    async with opened(home, is_on_trial=True) as state_store:
        state = await state_store.load()
        assert entries_of(home) == before and (home / Layout.APPLIED_FILES).read_bytes() == applied
        keys = spec_key("main/rate"), instance_key("main/rate"), release_key("quality/1")
        await state_store.commit(Turn(state, {PLATFORM_KEY, *keys}, [], []))
    assert format_of(home / Layout.STORE_FILE) < FORMAT
    old, new = (
        {key: json.loads(entries[key]) for key in (PLATFORM_KEY, *keys)} for entries in (before, entries_of(home))
    )
    assert new[instance_key("main/rate")] == old[instance_key("main/rate")]
    assert [new[PLATFORM_KEY][name] for name in ("edition", "digest")] == [1, old[PLATFORM_KEY]["digest"]]
    written = [new[spec_key("main/rate")], new[release_key("quality/1")]["spec"]["units"]["quality/yield"]]
    assert all(unit["stage"]["edition"] == 2 and "//" in unit["stage"]["sql"] for unit in written)
    assert stored_parts(await loaded(home)) == stored_parts(state)


def test_the_notes_name_the_units_whose_results_change(home: Path) -> None:
    lines = own_notes(home).splitlines()[1:]
    subjects = {line.partition(": ")[2][:24]: line.partition(": ")[0].strip() for line in lines}
    assert subjects == {
        "unchanged until the file": "alert-scrap, quality/alert-waste, quality/yield, rate, total",
        "each violation needs its": "alert-scrap, quality/alert-waste",
        "the list keeps its rows ": "ovens, quality/dryers",
        "a value such as `OVER` i": "copy",
        "the rule combines the va": "alert-scrap, quality/alert-waste",
        "a late record is skipped": "total",
        "invalid readings no long": "alert-scrap, quality/alert-waste, total",
        "new files are private. F": "copy",
        "topics are closed to oth": "the platform",
        "queries, `--from` and ex": "the platform",
    }


# --- states that the stored homes lack


def stage_unit(sql: str = "", source: str = "in", name: str = "s", **settings: Any) -> UnitSpec:
    return UnitSpec("main", name, "service", (), "/", stage=StageSpec(source, ("out",), sql=sql, **settings))


def encoded(value: Any, edition: int = 1) -> bytes:
    """As 0.6.0 stores it, with an `edition` in each stage, schema and platform."""

    def with_edition(fields: dict[str, Any]) -> dict[str, Any]:
        has_edition = "targets" in fields or "compatibility" in fields or "shared_topics" in fields
        return fields | {"edition": edition} if has_edition else fields

    return json.dumps(json.loads(msgspec.json.encode(value), object_hook=with_edition)).encode()


def entries(*units: UnitSpec, edition: int = 1, **settings: Any) -> Iterator[tuple[str, bytes]]:
    yield PLATFORM_KEY, encoded(PlatformSpec("p", {}, digest=OLD_CONFIG, **settings), edition)
    yield from ((spec_key(unit.full_name), encoded(unit, edition)) for unit in units)


def run(digest: str) -> Run:
    return Run("main/s#1", 1, "test", digest, 1, 0.0)


@pytest.mark.parametrize(("edition", "operator"), [(1, "//"), (2, "/")])
def test_only_version_1_gets_the_other_operator(tmp_path: Path, edition: int, operator: str) -> None:
    sql, rule = "select a / 2 as h from records", msgspec.convert(RULE, RuleSpec)
    topics = {"t": TopicSpec("t", schema=TopicSchema("{}", convert={"1.0": sql})), "u": TopicSpec("u")}
    units = stage_unit(sql), stage_unit(name="r", rule=rule)
    spec = ConvertedState(tmp_path, entries(*units, edition=edition, topics=topics)).state.spec
    expected = sql.replace("/", operator)
    assert spec.units["main/s"].stage.sql == expected
    assert spec.topics == topics | {"t": TopicSpec("t", schema=TopicSchema("{}", convert={"1.0": expected}))}
    assert spec.units["main/r"].stage.rule == msgspec.json.decode(
        json.dumps(RULE).replace("/", operator), type=RuleSpec
    )


def test_removed_options_and_former_defaults_get_their_current_form(tmp_path: Path) -> None:
    stage = StageSpec(
        "mqtts://h/cert=x?cert=a.pem&my_cert=1&cert_key=b.pem",
        ("https://h/?cert=own#cert=a.pem",),
        lookups={"t": "rediss://h?cert_key=b.pem"},
    )
    task = UnitSpec("main", "t", "task", ("x",), "/", restart=Restart("never"))
    units = replace(stage_unit(), stage=stage), task, replace(task, name="retried", retries=1)
    engines = {"store": "zookeepers://h?cert=a.pem"}
    spec = ConvertedState(tmp_path, entries(*units, edition=2, engines=engines)).state.spec
    assert spec.units["main/s"].stage.addresses == (
        "mqtts://h/cert=x?certificate=a.pem&my_cert=1&key=b.pem",
        "https://h/?cert=own#certificate=a.pem",
        "rediss://h?key=b.pem",
    )
    assert spec.engines == {"store": "zookeepers://h?certificate=a.pem"}
    assert [spec.units[name].restart for name in ("main/t", "main/retried")] == [TASK_RESTART, Restart("never")]


def test_a_rolling_update_continues_where_it_was(tmp_path: Path) -> None:
    new, old = stage_unit("select a / 2 as h from records"), stage_unit("select a / 3 as h from records")
    instances = {
        "main/s.1": Instance("main/s.1", "main/s", run=run(OLD_RUN), last=run(OLDEST_RUN)),
        "main/s.2": Instance("main/s.2", "main/s", run=run(OLDER_RUN), last=run(OLDER_RUN), keeps=OLDER_RUN),
        "main/gone": Instance("main/gone", "main/gone", run=run(OLDEST_RUN)),
    }
    stored = [*entries(new), *((instance_key(name), encoded(item)) for name, item in instances.items())]
    old_key = previous_key("main/s", OLDER_RUN)
    converted = ConvertedState(tmp_path, [*stored, (old_key, encoded(PreviousSpec(old, "/root")))])
    state = converted.state
    first, second, gone = state.instances.values()
    (previous,) = state.previous["main/s"].values()
    assert previous == PreviousSpec(stage_unit("select a // 3 as h from records"), "/root")
    assert (first.run.digest, first.last.digest) == (run_digest(state.spec.units["main/s"]), OLDEST_RUN)
    assert second.run.digest == second.last.digest == second.keeps == run_digest(previous.unit)
    assert state.spec_of(second) == previous.unit and gone == instances["main/gone"]
    new_key = previous_key("main/s", second.keeps)
    assert converted.keys == {old_key, new_key, *dict(stored)}
    assert converted.in_old_format(new_key, None) == (old_key, None)
    key, value = converted.in_old_format(new_key, msgspec.json.encode(previous))
    assert (key, json.loads(value)["unit"]["stage"]["edition"]) == (old_key, 2)
    _, value = converted.in_old_format(instance_key(second.name), msgspec.json.encode(second))
    assert msgspec.json.decode(value, type=Instance) == instances["main/s.2"]


def test_earlier_configurations_can_be_restored_with_their_files(tmp_path: Path) -> None:
    earlier = PlatformSpec("p", {"main/s": stage_unit("select 7 / 2 as h")}, digest=OLDER_CONFIG)
    history = [
        Release("main", "eeeeeeee", OLDER_CONFIG, earlier, 1),
        Release("main", "dddddddd", OLD_CONFIG, PlatformSpec("p", {}), 2),
    ]
    index = tmp_path / Layout.REMOTE_CHANGES / "replaced.index"
    index.parent.mkdir(parents=True)
    index.write_text(json.dumps({"configs": {OLDER_CONFIG: ["a.sql"], OLD_CONFIG: [OLDEST_RUN]}}))
    index.chmod(0o640)
    converted = ConvertedState(tmp_path, [*entries(), *((release_key(item.id), encoded(item)) for item in history)])
    syncs, write = [], files.replace

    def recording(path: Path, data: bytes, *, durable: bool, mode: int) -> None:
        syncs.append(durable)
        write(path, data, durable=durable, mode=mode)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(files, "replace", recording)
        for _ in range(2):
            converted.update_files()
    assert syncs == [True]
    first, current = converted.state.releases.values()
    assert first.digest == first.spec.digest == config_digest(first.spec) and first.name == "eeeeeeee"
    assert current.digest == converted.state.spec.digest
    assert json.loads(index.read_text()) == {"configs": {first.digest: ["a.sql"], current.digest: [OLDEST_RUN]}}
    assert index.stat().st_mode & 0o777 == 0o640


@pytest.mark.parametrize(("edition", "parts", "operator"), [(1, (), "//"), (2, ("version 2",), "/")])
def test_a_converted_query_does_not_count_as_edited(tmp_path: Path, edition: int, parts: tuple, operator: str) -> None:
    sql, memory = "select a / 2 as h from records", tmp_path / Layout.STAGE_MEMORY
    (tmp_path / "q.sql").write_text(sql)
    memory.parent.mkdir(parents=True)
    memory.write_text(json.dumps({"main.s": {"query": digest(*sql.split(), *parts)}}))
    units = stage_unit(f"${{file:{tmp_path}/q.sql}}"), stage_unit("select ${label:x} / 2", name="labelled")
    converted = ConvertedState(tmp_path, entries(*units, edition=edition))
    converted.update_queries()
    running = expanded_query(converted.state.spec.units["main/s"], {})
    assert f"a {operator} 2" in running
    assert json.loads(memory.read_text()) == {"main.s": {"query": digest(*running.split())}}


def test_a_stage_whose_query_is_unreadable_is_reported_and_keeps_its_version_in_a_trial(tmp_path: Path) -> None:
    unit = stage_unit(f"${{file:{tmp_path}/missing.sql}}")
    converted = ConvertedState(tmp_path, entries(unit))
    assert converted.state.spec.units == {"main/s": unit}
    names, text = next(notes(converted))
    assert names == ["main/s"] and "missing.sql` does not exist" in text
    _, value = converted.in_old_format(spec_key("main/s"), msgspec.json.encode(unit))
    assert json.loads(value)["stage"]["edition"] == 1


def test_the_next_plan_says_that_the_division_changes(tmp_path: Path) -> None:
    text = "platform: p\ntopics: {a: {}}\nstages: {s: {from: a, to: b, sql: select x / 2 as h from records}}\n"
    (tmp_path / "platform.yaml").write_text(text + "services: {other: {command: [date]}}")
    spec = load(tmp_path).spec
    stored = [(PLATFORM_KEY, encoded(replace(spec, units={}, digest=OLD_CONFIG)))]
    stored += [(spec_key(name), encoded(unit)) for name, unit in spec.units.items()]
    assert not plan(decode_state(stored).spec, spec).restarted
    converted = ConvertedState(tmp_path, stored).state.spec
    planned = plan(converted, spec)
    assert planned.restarted == {"main/s"}
    assert [(item.key, item.warning[:20]) for item in planned.settings] == [("stages.s.sql", "the division changes")]
    (tmp_path / "platform.yaml").write_text(text.replace("/", "//") + "services: {other: {command: [date]}}")
    assert not plan(converted, load(tmp_path).spec).changed


@pytest.mark.parametrize(
    ("unit", "note"),
    [
        (stage_unit(source="file:/logs/*.csv"), "text is read as UTF-8"),
        (stage_unit(lookups={"t": "csv:t.csv"}), "text is read as UTF-8"),
        (stage_unit("select '${label:hall}' as hall"), "a label is quoted"),
        (stage_unit(rule=RuleSpec("r", by="id / 10.0")), "the rule is reset"),
        (stage_unit(source="mqtt://h/a"), "overdue by its learned interval"),
        (replace(stage_unit(), stage=StageSpec("in", ("parquet:a/",))), "`FIELD_text`"),
        (UnitSpec("main", "s", "task", ("sh", "-c", "hw --home x topic mend t"), "/"), "spelling of `hw`"),
    ],
)
def test_a_note_names_only_the_affected_unit(tmp_path: Path, unit: UnitSpec, note: str) -> None:
    others = stage_unit(name="plain"), UnitSpec("main", "t", "task", ("hw", "topic", "repair", "history"), "/")
    found = notes(ConvertedState(tmp_path, entries(unit, *others)))
    assert [names for names, text in found if note in text] == [["main/s"]]


@pytest.mark.parametrize(("edition", "expected"), [(1, [["main/all", "main/meters"]]), (2, [])])
def test_triggers_on_the_summary_alert_of_a_list_are_reported(tmp_path: Path, edition: int, expected: list) -> None:
    def task(name: str, about: str) -> UnitSpec:
        return UnitSpec("main", name, "task", ("x",), "/", triggers=(Data("events", where=f'about == "{about}"'),))

    tasks = task("all", "stage-warning:"), task("meters", "stage-warning:main/s"), task("other", "stage-warning:main/x")
    found = notes(ConvertedState(tmp_path, entries(stage_unit(source="modbus://*/1"), *tasks, edition=edition)))
    assert [names for names, text in found if "stage-warning" in text] == expected


def test_a_cluster_store_opens_with_the_options_that_an_earlier_release_stored() -> None:
    assert with_texts("etcd://h?cert=a.pem&cert_key=b.pem", {}) == "etcd://h?certificate=a.pem&key=b.pem"


@pytest.mark.parametrize(
    "spec",
    [
        stage_unit("select a / 2 from records"),
        stage_unit("${file:/q.sql}"),
        stage_unit(rule=RuleSpec("r", until="a / 2 > 1")),
        TopicSchema("{}", convert={"1.0": "select a / 2 from records"}),
    ],
)
def test_the_previous_command_cannot_change_a_division_unannounced(spec: Any) -> None:
    current_request(encoded(spec, edition=2))
    current_request(encoded([stage_unit("select a // 2, a / 2.0 from records"), PlatformSpec("p", {})]))
    with pytest.raises(Refused, match="too old"):
        current_request(encoded(spec))


@pytest.mark.parametrize(("stored", "shared"), [(("*",), ()), (("*", "logs"), ("*", "logs")), (("a",), ("a",))])
def test_the_former_default_no_longer_shares_topics(tmp_path: Path, stored: Any, shared: Any) -> None:
    converted = ConvertedState(tmp_path, entries(edition=2, shared_topics=stored))
    assert converted.state.spec is not None and converted.state.spec.shared_topics == shared
    assert converted.closes_topics == (stored != shared)
    spec = PlatformSpec("p", {}, shared_topics=stored)
    assert msgspec.json.decode(current_request(encoded(spec, 2)), type=PlatformSpec).shared_topics == shared
    assert msgspec.json.decode(current_request(msgspec.json.encode(spec)), type=PlatformSpec) == spec


def test_an_edit_of_a_file_that_was_copied_into_its_query_is_reported(tmp_path: Path) -> None:
    (file := tmp_path / "q.sql").write_text("select a / 2 as h from records;")
    converted = ConvertedState(tmp_path, entries(stage_unit(f"${{file:{file}}}"), stage_unit("select 1", name="t")))
    units = converted.state.spec.units
    assert [names for names, text in notes(converted) if "converted copy" in text] == [["main/s"]]
    assert query_problem(units["main/s"].stage.sql) is None and not list(copy_conditions(units))
    file.write_text("select a * 100 as h from records")
    assert [condition.id for condition in copy_conditions(units)] == ["stage-file:main/s"]
    as_written = replace(converted.state.spec, units=units | {"main/s": stage_unit(f"${{file:{file}}}")})
    (setting,) = plan(converted.state.spec, as_written).settings
    assert setting.warning.startswith("the division changes if the file has `/`")


def test_specs_from_before_the_field_edition_are_of_version_1(tmp_path: Path) -> None:
    rule = RuleSpec("r", when="a / ${label:a/b} > 1", has_variables=True)
    unit = stage_unit("select 7 / 2 as h", rule=rule)
    release = Release("shop", "1", "f" * 64, PlatformSpec("p", {}), 1, elsewhere={"main/s": unit})
    stored = {PLATFORM_KEY: PlatformSpec("p", {}), spec_key("main/s"): unit, release_key(release.id): release}
    converted = ConvertedState(tmp_path, [(key, msgspec.json.encode(value)) for key, value in stored.items()])
    expected = stage_unit("select 7 // 2 as h", rule=replace(rule, when="a // ${label:a/b} > 1"))
    assert converted.state.spec.units == converted.state.releases[release.id].elsewhere == {"main/s": expected}
    assert converted.state.releases[release.id].digest == release.digest and converted.is_version_1
    assert json.loads(converted.in_old_format(PLATFORM_KEY, b"{}")[1]) == {"edition": 1}


def test_a_platform_of_version_2_keeps_that_version_in_a_trial(tmp_path: Path) -> None:
    converted = ConvertedState(tmp_path, entries(edition=2))
    assert json.loads(converted.in_old_format(PLATFORM_KEY, b"{}")[1]) == {"edition": 2} and not converted.is_version_1


def test_a_corrupt_store_file_is_reported_and_left_alone(tmp_path: Path) -> None:
    (file := tmp_path / "store.sqlite").write_bytes(content := b"no database" * 100)
    with pytest.raises(Corrupt, match=f"cannot migrate the store {file}: file is not a database"):
        migrate_tables(file)
    assert file.read_bytes() == content
