"""An app with `model`, `scripts`, `lib` and `processes`: archives, rollback, checksums, unit tests, a moved home."""

import hashlib
import re
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.system.processes.dropped_archives import archives_in
from support.archives import tree
from support.cli import Site, site
from support.tidy import ROOT
from support.waiting import wait_for


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        test_site.up()
        test_site.hw("deploy", str(archive(test_site, "0.1"))).good()
        yield test_site


def archive(here: Site, release: str, *changes: tuple[str, str, str]) -> Path:
    """The example as an archive with a checksum. `changes`: a file, a text in it, and what replaces that."""
    folder, path = here.root / f"depot-{release}", here.root / f"depot-{release}.tar.gz"
    shutil.copytree(ROOT / "examples/depot/app", folder, dirs_exist_ok=True)
    quick = ("model/classes.yaml", "healthy_for: 2s", "healthy_for: 100ms")
    for name, old, new in (quick, ("lib/labels.py", "parcel", f"parcel-{release}"), *changes):
        assert old in (folder / name).read_text()
        (folder / name).write_text((folder / name).read_text().replace(old, new))
    with tarfile.open(path, "w:gz") as file:
        file.add(folder, folder.name)
    Path(f"{path}.sha256").write_text(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n")
    return path


def last_line(here: Site, unit: str) -> str:
    return here.hw("logs", f"depot/{unit}").good().out.strip().rpartition("\n")[2]


def entry(here: Site, key: str) -> str:
    return here.hw("store", "get", f"/app/depot/{key}").out


def test_an_archive_is_deployed_and_rolled_back(here: Site) -> None:
    assert last_line(here, "gate-1").endswith("gate-1 takes parcel-0.1 0001")
    here.hw("deploy", str(archive(here, "0.2"))).good()
    assert last_line(here, "gate-2").endswith("gate-2 takes parcel-0.2 0001")
    assert {"model", "scripts", "lib", "processes"} <= set(tree(here.home / "modules/depot/version/0.2"))
    assert "archive depot-0.2.tar.gz, checksum verified" in here.hw("releases", "depot").out
    here.hw("rollback", "depot").good()
    latest = max(here.hw("releases", "depot", "--json").json["releases"], key=lambda release: release["at"])
    assert (latest["name"], latest["state"]) == ("0.1", "current")
    assert all(last_line(here, gate).endswith("parcel-0.1 0001") for gate in ("gate-1", "gate-2"))


def test_a_damaged_archive_leaves_nothing(here: Site) -> None:
    path, before = archive(here, "0.3"), set(tree(here.home / "modules"))
    whole, checksum = path.read_bytes(), Path(f"{path}.sha256")
    path.write_bytes(whole + bytes(512))  # it could be unpacked
    done = here.hw("deploy", str(path))
    assert done.code == 2 and f"sha256 specifies {hashlib.sha256(whole).hexdigest()}" in done.err
    checksum.write_text("<html>Not found</html>")
    assert "depot-0.3.tar.gz.sha256 contains no SHA-256 checksum for it" in here.hw("deploy", str(path)).err
    checksum.unlink()
    path.write_bytes(whole[: len(whole) // 2])
    assert "the file is corrupt" in here.hw("deploy", str(path)).err
    assert set(tree(here.home / "modules")) == before


def test_each_unit_has_its_tests(here: Site) -> None:
    done = here.hw("test", "depot", "--json").good()
    assert done.json["units"] == {"gate-1": 1, "gate-2": 1, "intake": 1} and "gate-2 tested in" in done.err
    assert here.hw("test", "depot", "intake", "--json").good().json["units"] == {"intake": 1}
    assert "cannot test depot/intaks: no such unit" in here.hw("test", "depot", "intaks").err
    before = {name: unit["pid"] for name, unit in here.units().items()}
    done = here.hw("deploy", str(archive(here, "0.4", ("scripts/gate.sh", "exec sleep", "if sleep"))))
    assert done.code == 1 and "cannot test gate-1 of depot 0.4: `sh -n scripts/gate.sh`" in done.err
    assert "tests also failed for gate-2" in done.err and "intake tested in" in done.err
    assert {name: unit["pid"] for name, unit in here.units().items()} == before
    assert not (here.home / "modules/depot/version/0.4").exists()


def test_the_store_shows_an_upgrade_that_is_paused_resumed_and_cancelled(here: Site) -> None:
    def upgrade() -> list[str]:
        return [entry(here, f"upgrade/{key}") for key in ("from", "to", "queue")]

    slow = ("model/classes.yaml", "healthy_for: 100ms", "healthy_for: 1h, deadline: 2h")
    for release in ("0.5", "0.6"):
        for timeout_s in (2, 8, 32):  # on a busy machine, the timeout can expire before the rolling update starts
            done = here.hw("deploy", str(archive(here, release, slow)), "--timeout", str(timeout_s))
            assert done.code == 124
            if "it continues" in done.err:
                break
    wait_for(lambda: upgrade() == ["0.1", "0.5", "0.6"], "the store to show the upgrade")
    keys = set(here.hw("store", "ls", "/app/depot", "-o", "name").good().out.split())
    assert {f"/app/depot/{key}" for key in ("version/0.1", "version/0.6", "processes/gate-1", "upgrade/to")} <= keys
    assert "no deployment is paused" in here.hw("upgrade", "depot", "--resume").err
    assert "is paused" in here.hw("upgrade", "depot", "--pause").good().out
    assert "deployment of 0.5 paused" in here.hw("app", "ls").out
    here.hw("upgrade", "depot", "--resume", "--detach").good()
    assert "deploying 0.5" in here.hw("app", "ls").out
    here.hw("upgrade", "depot", "--cancel")
    wait_for(lambda: upgrade() == ["", "", ""], "the end of the upgrade")
    assert here.hw("versions", "-o", "name").out == "depot 0.1\n"


@pytest.mark.slow
@pytest.mark.parametrize("how", [pytest.param("moved", marks=pytest.mark.slow), "restored"])
def test_a_file_starts_its_task_once_in_any_release_and_home(here: Site, how: str) -> None:
    def arrive(name: str) -> None:
        (here.home / "modules/depot/data/inbox" / f"{how}-{name}.txt").write_text(f"{how} {name}\n")
        wait_for(lambda: f"{how} {name}" in taken(), f"the file {name}")

    def taken() -> list[str]:
        lines = here.hw("logs", "depot/intake", "-o", "jsonl").good().out
        return re.findall(rf"taken: ({how} \w+)", lines)

    arrive("first")
    here.hw("deploy", str(archive(here, f"1.{how}"))).good()
    arrive("second")
    here.until("intake", "done")
    dropped = here.home / "modules/depot/deploy" / f"{how}.zip"
    dropped.write_text("no archive")
    wait_for(Path(f"{dropped}.result").exists, "the result of an archive")
    old, new = here.home, here.root / how
    if how == "restored":
        here.hw("backup", str(here.root / "all.tar")).good()
    here.hw("down").good()
    old.rename(new if how == "moved" else here.root / "gone")
    here.home = new
    if how == "restored":
        here.hw("restore", str(here.root / "all.tar")).good()
    assert all(is_done for _, is_done in archives_in(here.home / "modules")), "none is deployed again"
    here.hw("up", "-d").good()
    arrive("third")
    assert taken() == [f"{how} {name}" for name in ("first", "second", "third")]
