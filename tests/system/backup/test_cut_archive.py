"""Files that change between the instant of an off-site backup and the time when restic reads them."""

import json
import os
import sqlite3
import tarfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.home import Layout
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.report import Report
from headworks.operations.backup.restoring import restore
from headworks.operations.backup.writing import write_backup
from headworks.operations.offsite.cut_archive import CutArchive
from headworks.operations.offsite.fetching import restore_cut
from headworks.operations.offsite.restic import Restic, Upload

DAY = 86400
SEGMENT = "data/orders-0/00000000000000000000.log"


class Scene:
    """A stopped home whose files are modified between the instant and restic's read."""

    def __init__(self, root: Path) -> None:
        self.root, self.home, self.copy = root, root / "home", root / "copy"
        (self.home / Layout.RUNTIME).mkdir(parents=True)
        self.meanwhile: Callable[[], object] = lambda: None
        scene = self

        class LateRestic(Restic):
            def upload(self, *arguments: object) -> Upload:
                scene.meanwhile()
                return super().upload(*arguments)

        env = {"PATH": os.environ["PATH"], "RESTIC_REPOSITORY": f"{root}/repository", "RESTIC_PASSWORD": "key"}
        self.restic = LateRestic(env, "test", root, ())
        self.restic.create()

    def write(self, name: str, content: bytes) -> Path:
        (self.home / name).parent.mkdir(parents=True, exist_ok=True)
        (self.home / name).write_bytes(content)
        return self.home / name

    def round_trip(self, *exclude: str) -> Report:
        with tarfile.open(self.root / "cut.tar", "w") as tar:
            source = self.home, self.restic
            archive = CutArchive(tar, self.root, Progress(), source=source, known={}, age_s=float)
            archive.started_at += DAY  # no file is recent
            with closing(archive):
                report = write_backup(self.home, archive, exclude).report
        restore_cut(self.restic, self.root / "cut.tar", self.copy, Progress())
        return report


def test_files_are_restored_as_of_the_backup_instant_or_reported(tmp_path: Path) -> None:
    scene, old = Scene(tmp_path), os.urandom(10_000)
    names = [SEGMENT.replace("orders", topic) for topic in ("grown", "replaced", "deleted")]
    grown, replaced, deleted = (scene.write(name, old) for name in names)
    odd = os.fsdecode(b"volumes/main/a/-odd \xff\n[$HOME]*")
    rewritten = scene.write("volumes/main/a/rewritten", b"old")
    for name in (odd, "volumes/main/a/cache/private", "volumes/main/moved/file"):
        scene.write(name, old)
    (scene.home / "volumes/main/moved").rename(tmp_path / "disk")
    (scene.home / "volumes/main/moved").symlink_to(tmp_path / "disk")
    database = sqlite3.connect(scene.home / "volumes/main/a/app.db")
    database.executescript("pragma journal_mode = wal; create table t as select 'only in the WAL'")

    def meanwhile() -> None:
        with grown.open("ab") as file:
            file.write(b"later")
        scene.write("compacted", bytes(20_000)).rename(replaced)
        deleted.unlink()
        scene.write(SEGMENT, b"a later topic")
        rewritten.write_text("newer")

    scene.meanwhile = meanwhile
    with closing(database):
        report = scene.round_trip("volumes/main/a/cache")
    assert report.changed == ["volumes/main/a/rewritten"]
    assert all((scene.copy / name).read_bytes() == old for name in (*names, odd, "volumes/main/moved/file"))
    assert not (scene.copy / SEGMENT).exists()
    with closing(sqlite3.connect(scene.copy / "volumes/main/a/app.db")) as copy:
        assert copy.execute("select * from t").fetchall() == [("only in the WAL",)]
    listing = scene.restic._run("ls", "--json", "latest").splitlines()
    assert "private" not in [json.loads(line).get("name") for line in listing]
    with pytest.raises(Refused, match="only the index"):
        restore(tmp_path / "cut.tar", tmp_path / "partial")
