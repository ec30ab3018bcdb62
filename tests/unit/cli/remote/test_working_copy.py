"""Staging, installation and staleness of an uploaded configuration, with both sides in one process."""

import json
import os
import shutil
import signal
import socket
import sqlite3
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from headworks.cli.context import CliContext
from headworks.cli.remote import checkout, relocation
from headworks.cli.remote.caller import RemoteCaller
from headworks.cli.remote.live_data import LiveData
from headworks.cli.remote.protocol import in_thread
from headworks.cli.remote.working_copy import UploadedConfig, receive_config
from headworks.config import Checks, ConfigError, load, render
from headworks.config.reading.applied_from import applied_from
from headworks.errors import Conflict, Refused
from headworks.host import replaced_files
from headworks.operations.applied_files import note_files
from support.workbooks import sheet_xml, workbook

HEAD = "version: 2\nplatform: test\n"
EXAMPLES = Path(__file__).parents[4] / "examples"


def config(number: int) -> str:
    return f"{HEAD}services: {{web: {{command: [sh, run.sh, '{number}']}}}}\n"


def git(directory: Path, *words: str) -> None:
    subprocess.run(["git", "-c", "user.name=t", "-c", "user.email=t@t", *words], cwd=directory, check=True)


def edit(directory: Path, number: int, *, commit: bool = True) -> None:
    (directory / "platform.yaml").write_text(config(number))
    if commit:
        git(directory, "add", "-A")
        git(directory, "commit", "-qm", str(number))


def contents(directory: Path) -> dict[str, object]:
    return {str(path): path.is_file() and path.read_text() for path in directory.rglob("*")}


class Plant:
    """A platform that was started in `live`, and Ann's repository with the same files."""

    def __init__(self, root: Path) -> None:
        self.root, self.home, self.live, self.ann = root, root / "home", root / "srv/live", root / "ann"
        for directory in (self.home / "runtime", self.live, self.ann):
            directory.mkdir(parents=True)
        self.move = False
        git(self.ann, "init", "-q")
        for directory in (self.live, self.ann):
            (directory / "run.sh").write_text("old")
            edit(directory, 0, commit=directory == self.ann)
        note_files(self.home, load(self.live))

    def clone(self, *options: str) -> Path:
        target = Path(tempfile.mkdtemp(dir=self.root))
        git(target, "clone", "-q", *options, self.ann.as_uri(), ".")
        return target

    def send(self, directory: Path, role: str = "admin", *, overwrite: bool = False) -> UploadedConfig:
        command = "apply" if role == "admin" else "plan"
        ours, peer = socket.socketpair()
        local = checkout.LocalFiles([command, str(directory)])

        def respond() -> None:
            with peer, peer.makefile("rb") as requests:
                for line in requests:
                    local.respond(json.loads(line), peer.sendall)

        in_thread(respond)
        scratch, cli = Path(tempfile.mkdtemp(dir=self.root)), CliContext()
        (scratch / "files").mkdir()
        cli.home_given, cli.overwrite = str(self.home), overwrite
        cli.move = self.move
        with ours:
            caller = RemoteCaller(directory.name, role, "", None, scratch, ours)
            receive_config(cli, caller, command, {"path": str(directory), "more": ()})
        assert cli.working_copy is not None
        return cli.working_copy

    def apply(self, directory: Path, *, overwrite: bool = False) -> None:
        copy = self.send(directory, overwrite=overwrite)
        staged = copy.load()
        with copy.installed() as loaded:
            assert staged.spec == loaded.spec
            note_files(self.home, loaded)


@pytest.fixture
def plant(monkeypatch: pytest.MonkeyPatch) -> Iterator[Plant]:
    root = Path(tempfile.mkdtemp())
    root.chmod(0o755)  # under root, recipes run as another user
    monkeypatch.chdir(root)
    for name in ("HOME", "PWD", "HEADWORKS_HOME", "HEADWORKS_REVISION"):
        monkeypatch.setenv(name, str(root))
    yield Plant(root)
    shutil.rmtree(root)


def test_the_staged_specification_equals_the_installed_one(plant: Plant) -> None:
    plant.apply(EXAMPLES / "station", overwrite=True)


def test_a_workbook_is_installed_and_recorded_for_backups(plant: Plant) -> None:
    content = workbook(Map=sheet_xml("Name,Register,Type\nTank level,400001,U16"))
    (plant.ann / "map.xlsx").write_bytes(content)
    stages = "\nstages: {tank: {from: 'modbus://127.0.0.1', tags: 'xlsx:map.xlsx', to: levels}}\n"
    (plant.ann / "platform.yaml").write_text(config(1) + stages)
    plant.apply(plant.ann)
    assert (plant.live / "map.xlsx").read_bytes() == content
    assert applied_from(plant.home).list_files == (str(plant.live / "map.xlsx"),)


def test_only_files_that_were_sent_and_not_modified_are_removed(plant: Plant) -> None:
    for name in ("gone", "seed", "counter", ".env"):
        (plant.ann / name).write_text("sent")
    (plant.ann / ".gitignore").write_text(".env")
    (plant.ann / "gone").chmod(0o600)
    edit(plant.ann, 1)
    plant.apply(plant.ann)
    assert (plant.live / "gone").stat().st_mode & 0o777 == 0o600
    for name in ("seed", "counter", "data"):
        (plant.live / name).write_text("written by a unit")
    git(plant.ann, "rm", "-q", "gone", "seed")
    edit(plant.ann, 2)
    plant.apply(plant.ann)
    assert sorted(os.listdir(plant.live)) == [".gitignore", "counter", "data", "platform.yaml", "run.sh", "seed"]
    assert (plant.live / "counter").read_text() == "written by a unit"


def test_ignored_and_preexisting_files_are_not_removed(plant: Plant) -> None:
    (plant.ann / ".env").write_text("A=1")
    edit(plant.ann, 1)
    plant.apply(plant.ann)
    git(plant.ann, "rm", "-q", ".env", "run.sh")
    (plant.ann / ".gitignore").write_text(".env")
    for number in (2, 3):
        edit(plant.ann, number)
        plant.apply(plant.clone())
        assert (plant.live / ".env").exists() and (plant.live / "run.sh").exists()


def test_an_open_database_is_never_changed(plant: Plant) -> None:
    with closing(sqlite3.connect(plant.ann / "data.db")) as seed:
        seed.executescript("pragma journal_mode=wal; create table t(n)")
    edit(plant.ann, 1)
    plant.apply(plant.ann)
    with closing(sqlite3.connect(plant.live / "data.db")) as live:
        live.executescript("insert into t values (1)")
        (plant.ann / "data.db").unlink()
        assert plant.send(plant.ann).steps == {}
    for name in ("data.db", "data.db-wal"):
        (plant.ann / name).write_text("stray")
    assert plant.send(plant.ann, overwrite=True).steps == {}


def test_the_files_of_stages_are_data(plant: Plant) -> None:
    stages = "{s: {from: a, to: 'sqlite:${file}?table=t'}, p: {from: a, to: 'parquet:out/'}}"
    (plant.live / "platform.yaml").write_text(f"{HEAD}vars: {{file: a.db}}\ntopics: {{a: {{}}}}\nstages: {stages}")
    (plant.live / "a.db").touch()
    data = LiveData(plant.live / "home", plant.live, load(plant.live).spec.units.values())
    names = ["run.sh", "a.db", "out/day/1.parquet", "home/secrets/key"]
    assert [name for name in names if data.includes(name, is_ours=True)] == names[1:]


def test_overwritten_output_is_flagged_and_archived(plant: Plant) -> None:
    (plant.live / "count").write_text("41")
    (plant.ann / "count").write_text("0")
    edit(plant.ann, 1)
    assert plant.send(plant.ann, overwrite=True).at_risk == ["count"]
    plant.apply(plant.ann, overwrite=True)
    with tarfile.open(next(plant.home.glob("runtime/remote/replaced/*"))) as archive:
        assert (saved := archive.extractfile("count")) and saved.read() == b"41"


def test_archives_expire_unless_a_rollback_needs_them(plant: Plant, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replaced_files, "ARCHIVES_MAX", 1)
    monkeypatch.setattr(replaced_files, "CONFIGS_MAX", 4)
    (plant.ann / "job").touch(0o700)
    edit(plant.ann, 1)
    plant.apply(plant.ann)
    digest = load(plant.live).spec.digest
    (plant.ann / "job").unlink()
    for number in (2, 3, 4):
        edit(plant.ann, number)
        plant.apply(plant.ann)
    assert len(list(plant.home.glob("runtime/remote/replaced/*"))) == 2 and not (plant.live / "job").exists()
    replaced_files.ReplacedFiles(plant.home, plant.live).restore(digest)
    assert os.access(plant.live / "job", os.X_OK)
    edit(plant.ann, 5)
    plant.apply(plant.clone())
    assert len(list(plant.home.glob("runtime/remote/replaced/*"))) == 1 and not (plant.live / "job").exists()


def test_incomplete_checkouts_are_refused(plant: Plant) -> None:
    library = plant.clone()
    directory = plant.ann / "config"
    directory.mkdir()
    git(plant.ann, "-c", "protocol.file.allow=always", "submodule", "add", "-q", str(library), "config/lib")
    (directory / "model").write_text("weights")
    edit(directory, 1)
    plant.apply(directory, overwrite=True)
    runner = plant.clone()
    with pytest.raises(Refused, match=r"submodules are missing \(lib\)"):
        plant.send(runner / "config")
    git(runner, "config", "--file", ".gitmodules", "submodule.config/lib.update", "none")
    assert plant.send(runner / "config").steps == {}
    git(runner, "sparse-checkout", "set", "--no-cone", "/*", "!model")
    with pytest.raises(Refused, match="sparse checkout lacks model"):
        plant.send(runner / "config")
    (directory / "model").write_text("version https://git-lfs.github.com/spec/v1\noid sha256:00\n")
    with pytest.raises(Refused, match="LFS"):
        plant.send(directory)


def test_an_uncommitted_return_to_an_earlier_version_is_protected(plant: Plant) -> None:
    edit(plant.ann, 1)
    plant.apply(plant.ann)
    edit(plant.ann, 0, commit=False)
    plant.apply(plant.ann)
    with pytest.raises(Conflict, match="from ann"):
        plant.apply(plant.clone())
    for number in (0, 2):
        edit(plant.ann, number)
    plant.apply(plant.clone())


@pytest.fixture
def read_only(plant: Plant, monkeypatch: pytest.MonkeyPatch) -> Plant:
    """Permissions do not restrict root, who may run the tests."""
    monkeypatch.setattr(relocation, "is_writable", lambda path: path.name == "out" or "live" not in path.parts)
    return plant


def test_a_fresh_server_needs_no_options(read_only: Plant) -> None:
    plant = read_only
    script = (EXAMPLES.parent / "boot.sh").read_text()
    start = "platform: headworks"
    placeholder = start + script.partition(f"printf '{start}")[2].partition("'")[0].replace("\\n", "\n")
    (plant.live / "platform.yaml").write_text(placeholder)
    (plant.home / "runtime/platform").write_text("headworks")
    with pytest.raises(Refused, match="is named headworks"):
        plant.apply(plant.ann)
    (plant.ann / "platform.yaml").write_text(config(1).replace("test", "headworks"))
    plant.apply(plant.ann)
    assert (plant.home / "config/run.sh").exists()


def test_a_move_leaves_nothing_behind(read_only: Plant) -> None:
    plant = read_only
    (plant.live / ".env").write_text("A=1")
    (plant.live / "out").mkdir()
    edit(plant.ann, 1)
    with pytest.raises(Refused, match="may not write"):
        plant.apply(plant.ann)
    plant.move = True
    with pytest.raises(Refused, match="may have data"):
        plant.apply(plant.ann)
    (plant.live / "out").rmdir()
    (plant.live / "run.sh").write_text("edited by root")
    with pytest.raises(Conflict, match="server's version of run"):
        plant.apply(plant.ann)
    plant.apply(plant.ann, overwrite=True)
    assert (plant.home / "config/.env").read_text() == "A=1" and plant.send(plant.ann).steps == {}


def test_a_removed_include_leaves_the_plan(plant: Plant) -> None:
    (plant.ann / "units").mkdir()
    (plant.ann / "units/a.yaml").write_text("services: {a: {command: [sleep, '1']}}")
    (plant.ann / "platform.yaml").write_text(config(1) + "include: units/*.yaml")
    plant.apply(plant.ann)
    shutil.rmtree(plant.ann / "units")
    assert list(plant.send(plant.ann).load().spec.units) == ["main/web"]


def test_a_rejected_configuration_restores_all_files(plant: Plant) -> None:
    (plant.live / "run.sh").unlink()
    edit(plant.ann, 1)
    plant.apply(plant.ann)
    before = contents(plant.live)
    (plant.ann / "bin").mkdir()
    (plant.ann / "run.sh").rename(plant.ann / "bin/run.sh")
    edit(plant.ann, 2)
    with pytest.raises(Refused), plant.send(plant.ann).installed():
        assert (plant.live / "bin/run.sh").exists() and not (plant.live / "run.sh").exists()
        raise Refused("cannot apply")
    assert contents(plant.live) == before


def test_an_interruption_waits_for_the_change(plant: Plant) -> None:
    edit(plant.ann, 1)
    events = []
    previous = signal.signal(signal.SIGHUP, lambda *_: events.append("signal"))
    try:
        with plant.send(plant.ann).installed():
            signal.raise_signal(signal.SIGHUP)
            events.append("applied")
    finally:
        signal.signal(signal.SIGHUP, previous)
    assert events == ["applied", "signal"]


@pytest.mark.parametrize("commit", [True, False])
def test_a_stale_checkout_needs_overwrite(plant: Plant, commit: bool) -> None:
    bob = plant.clone()
    for number in (1, 2):
        edit(plant.ann, number, commit=commit)
        plant.apply(plant.ann)
    edit(bob, 3)
    with pytest.raises(Conflict, match="from ann"):
        plant.apply(bob)
    plant.apply(bob, overwrite=True)
    with pytest.raises(Conflict):
        plant.apply(plant.ann)


def test_fresh_clones_apply_but_older_commits_do_not(plant: Plant) -> None:
    edit(plant.ann, 1, commit=False)
    plant.apply(plant.ann)
    edit(plant.ann, 1)
    for number, options in ((2, ()), (3, ("--depth=1",)), (4, ())):
        edit(plant.ann, number)
        plant.apply(runner := plant.clone(*options))
    git(runner, "checkout", "-q", "HEAD~")
    with pytest.raises(Conflict):
        plant.apply(runner)


def test_an_edit_on_the_server_is_not_overwritten(plant: Plant) -> None:
    edit(plant.ann, 1)
    plant.apply(plant.ann)
    edit(plant.live, 9, commit=False)
    with pytest.raises(Conflict, match="the server's version of platform"):
        plant.apply(plant.ann)


def test_of_two_simultaneous_changes_one_fails(plant: Plant) -> None:
    bob = plant.clone()
    (bob / "run.sh").write_text("new")
    edit(plant.ann, 1)
    first, second = plant.send(plant.ann), plant.send(bob)
    with first.installed() as loaded:
        with pytest.raises(Conflict, match="in progress"), second.installed():
            pass
        note_files(plant.home, loaded)
    with pytest.raises(Conflict, match="just been changed"), second.installed():
        pass


@pytest.mark.parametrize(
    "text",
    [
        "include: hidden",
        "include: link",
        "include: ../live/hid*",
        "services: {a: {command: [id], env_file: hidden}}",
        "topics: {a: {}, b: {}}\nstages: {s: {from: a, to: b, sql: '${file:hidden}'}}",
    ],
)
def test_a_planner_cannot_read_the_servers_files(plant: Plant, text: str) -> None:
    def output(role: str) -> str:
        try:
            return repr(plant.send(plant.ann, role).load())
        except ConfigError as error:
            return render(error, None)

    (plant.ann / "link").symlink_to("hidden")
    (plant.ann / "platform.yaml").write_text(HEAD + text)
    outputs = {"admin": set[str](), "planner": set[str]()}
    for content in ("classified: 1", "select * from a", "A=1"):
        (plant.live / "hidden").write_text(content)
        for role, seen in outputs.items():
            seen.add(output(role))
    assert len(outputs["planner"]) == 1 < len(outputs["admin"])


def test_a_planner_cannot_name_a_link_as_a_layer(plant: Plant) -> None:
    (plant.live / "hidden").write_text("classified: 1")
    (plant.ann / ".gitignore").write_text("hidden")
    (plant.ann / "platform.yaml").rename(plant.ann / "hidden")
    (plant.ann / "platform.yaml").symlink_to("hidden")
    with pytest.raises(ConfigError) as raised:
        plant.send(plant.ann, "planner").load()
    assert "only files of the working copy" in render(raised.value, None)


def test_a_planner_cannot_run_a_recipes_program(plant: Plant) -> None:
    (plant.ann / "own").mkdir()
    marker = plant.root / "ran"
    recipe = f"programs: {{commands: [touch], version_option: {marker}}}\nservice: {{command: [touch]}}"
    (plant.ann / "own/recipe.yaml").write_text(recipe)
    (plant.ann / "platform.yaml").write_text(HEAD + "services: {db: {use: ./own}}")
    plant.send(plant.ann, "planner").load()
    assert not marker.exists()
    plant.apply(plant.ann)
    assert marker.exists() and load(plant.live, checks=Checks.here(plant.home))


def test_links_out_of_the_copy_and_large_copies_are_refused(plant: Plant) -> None:
    (plant.ann / "big").symlink_to("../home")
    with pytest.raises(Refused, match="outside the directory"):
        plant.send(plant.ann)
    (plant.ann / "big").unlink()
    with (plant.ann / "big").open("wb") as file:
        file.truncate(2**30)
    with pytest.raises(Refused, match="exceeds 1 GiB"):
        plant.send(plant.ann)


@pytest.mark.parametrize("arguments", [["deploy", "."], ["logs", __file__]])
def test_the_server_gets_only_the_files_of_the_command(arguments: list[str]) -> None:
    replies: list[bytes] = []
    checkout.LocalFiles(arguments).respond({"kind": "file", "paths": [__file__], "suffix": ""}, replies.append)
    assert list(json.loads(b"".join(replies))) == ["error"]
