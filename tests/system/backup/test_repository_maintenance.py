"""The code that deletes backups, packs and keys, run in process against restic."""

import os
import subprocess
import time

import pytest

from headworks.errors import Conflict, Refused, Unavailable
from headworks.home import Layout
from headworks.host.offsite_status import BackupStatus, Keyring, KitStatus, read_status, write_status
from headworks.model.offsite import OffsiteSettings
from headworks.operations.backup.progress import Progress
from headworks.operations.offsite.catalog import Catalog, Cut
from headworks.operations.offsite.keys import remove_other_keys, revoke_earlier_kits
from headworks.operations.offsite.kit import SCHEMA, Kit, Offsite
from headworks.operations.offsite.maintenance import maintain
from headworks.operations.offsite.restic import Restic, WrongKey
from headworks.operations.offsite.verification import Unrepaired, Verification, damaged_among, default_read_bytes
from support.restic_repository import corrupt, create_repository, largest_pack

DAY = 86400


class Repository:
    """The repository of node `a` in a cluster of two."""

    def __init__(self, root):
        self.root, self.path = root, root / "node-a"
        create_repository(self.path, "old", "key")
        env = {"PATH": os.environ["PATH"], "RESTIC_REPOSITORY": str(root), "RESTIC_PASSWORD": "key"}
        self.kit = Kit(SCHEMA, "plant", "plant", env, ("a", "b"))
        self.own = self.kit.of_node("a")
        self.restic = Restic(self.own.env, self.own.host, root, ())
        (root / Layout.OFFSITE).mkdir(parents=True)

    def snapshot(self, tags, age_days=0, size_bytes=100):
        at = time.strftime("%F %T", time.localtime(time.time() - age_days * DAY))
        command = ["restic", "backup", "--no-cache", "--stdin", f"--host={self.own.host}", f"--time={at}"]
        before, content = self.snapshots(), os.urandom(size_bytes)
        subprocess.run([*command, f"--tag={','.join(tags)}"], env=self.own.env, input=content, check=True)
        (added,) = self.snapshots() - before
        return added

    def cut(self, sequence, age_days, *parts, lineage="1-a", damaged=()):
        cut = Cut("", sequence, time.time() - age_days * DAY, True, 0, lineage, parts, damaged)
        return self.snapshot([*cut.tags(), f"lineage={lineage}"], age_days)

    def part(self, age_days=0, size_bytes=100):
        return self.snapshot(["part", "lineage=1-a"], age_days, size_bytes)

    def snapshots(self):
        return {path.name[:8] for path in self.path.glob("snapshots/*")}

    def offsite(self, append_only=False):
        return Offsite(OffsiteSettings(None, DAY, DAY, 0, "", [], append_only), self.kit, self.own, self.restic, {})


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def test_maintenance_keeps_unexpired_backups_and_uploads_in_progress(repository):
    shared, large = repository.part(40), repository.part(6, 100_000)
    pack = largest_pack(repository.path)
    repository.cut(1, 6, shared, large)
    kept = [repository.cut(2, 4, shared), *(repository.cut(sequence, 0) for sequence in (3, 4, 5))]
    repository.part(age_days=8)
    in_progress = repository.part(age_days=6)
    assert maintain(repository.restic, 5 * DAY, Progress()) == (1, 4)
    assert repository.snapshots() == {shared, in_progress, *kept} and not pack.exists()


def test_maintenance_deletes_nothing_until_a_backup_has_assessed_the_damage(repository):
    restic = repository.restic
    part = repository.part(9, 100_000)
    assert maintain(restic, DAY, Progress()) == (0, 0)
    intact = repository.cut(1, 9)
    for sequence in (2, 3, 4):
        repository.cut(sequence, 0, part)
    corrupt(largest_pack(repository.path))
    assert maintain(restic, DAY, Progress()) == (0, 4)
    latest = repository.cut(5, 0, damaged=(part,))
    messages = []
    maintain(restic, DAY, Progress(messages.append))
    assert not any("nothing is deleted" in message for message in messages)
    catalog = Catalog.of(restic.snapshots())
    assert {cut.id for cut in catalog.cuts} - catalog.damaged == {intact, latest}


def test_a_repair_is_reported_and_removes_only_the_corrupt_pack(repository):
    restic, messages = repository.restic, []
    parts = [repository.part(), repository.part(size_bytes=100_000), repository.part()]
    verification = Verification(restic, Progress(messages.append), may_repair=True)
    assert not verification.run(default_read_bytes(restic))
    packs, pack = set(repository.path.glob("data/*/*")), largest_pack(repository.path)
    corrupt(pack)
    with pytest.raises(Unrepaired, match="wrong content") as refused:
        Verification(restic, Progress(), may_repair=False).run(default_read_bytes(restic))
    assert refused.value.packs == [pack.name] and "--maintain" in refused.value.hint and pack.exists()
    assert verification.run(0, refused.value.packs)
    assert "the repository is damaged; repairing it" in messages
    assert set(repository.path.glob("data/*/*")) == packs - {pack}
    assert damaged_among(restic, parts) == [parts[1]]


def test_a_missing_pack_is_found_without_reading_the_data(repository):
    part = repository.part(size_bytes=100_000)
    largest_pack(repository.path).unlink()
    with pytest.raises(Unrepaired, match="does not exist"):
        Verification(repository.restic, Progress(), may_repair=False).run(0)
    assert Verification(repository.restic, Progress(), may_repair=True).run(0)
    assert damaged_among(repository.restic, [part]) == [part]


def test_only_a_remote_repository_is_sampled_by_default(repository):
    assert default_read_bytes(repository.restic) == 100e9
    assert default_read_bytes(repository.restic.at("sftp:nas:backups", "plant")) == 100e6


def test_only_the_owner_revokes_keys_and_only_after_printing_its_kit(repository):
    home, offsite = repository.root, repository.offsite()
    create_repository(home / "node-b", "old", "key")
    with pytest.raises(Refused, match="has not been printed"):
        revoke_earlier_kits(home, offsite)
    write_status(home, KitStatus(offsite.kit.digest))
    with pytest.raises(Refused, match="append-only"):
        revoke_earlier_kits(home, repository.offsite(append_only=True))
    repository.cut(2, 0, lineage="2-b-1")
    write_status(home, BackupStatus(lineage="1-a"))
    with pytest.raises(Conflict, match="taken over"):
        revoke_earlier_kits(home, offsite)
    write_status(home, BackupStatus(lineage="2-b-1"))
    write_status(home, Keyring(["key", "old"]))
    assert revoke_earlier_kits(home, offsite) == 2
    assert read_status(home, Keyring).keys == ["key"]
    for restic in (repository.restic, repository.restic.at(f"{home}/node-b", "plant@b")):
        restic.contact()
        with pytest.raises(WrongKey):
            restic.with_key("old").contact()


def test_a_key_that_the_store_silently_keeps_is_reported(repository, monkeypatch):
    monkeypatch.setattr(repository.restic, "remove_key", lambda id: None)
    with pytest.raises(Unavailable, match="refused to delete a key"):
        remove_other_keys(repository.restic)
