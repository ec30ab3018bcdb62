"""Which files of a directory or an archive enter a release, and which archives are rejected."""

import gzip
import os
import random
import tarfile
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from headworks.errors import NotFound, Refused
from headworks.host.releases import archives, entries
from headworks.host.releases.sources import copy_source, digest_of
from support.archives import APP, Item, link, tree, write_tar, write_zip

GOOD = [
    Item("shop-1.4/app.yaml", APP),
    Item("shop-1.4/bin/", kind=tarfile.DIRTYPE, mode=0o755),
    Item("shop-1.4/bin/api", "#!/bin/sh\n", mode=0o755),
    Item("shop-1.4/späť.txt", "ok"),
    link("shop-1.4/latest", "bin/../bin/api"),
]
UNPACKED = {"app.yaml": APP, "bin": "/", "bin/api": "#!/bin/sh\n", "späť.txt": "ok", "latest": "-> bin/../bin/api"}
Write = Callable[[Path, Sequence[Item]], Path]


@pytest.fixture
def target(tmp_path: Path) -> Path:
    folder = tmp_path / "place" / "release"
    folder.mkdir(parents=True)
    return folder


@pytest.mark.parametrize("write", [write_tar, write_zip], ids=["tar.gz", "zip"])
def test_an_archive_and_its_directory_are_the_same_source(tmp_path: Path, target: Path, write: Write) -> None:
    manifest = copy_source(write(tmp_path / "shop", GOOD), target)
    assert tree(target) == UNPACKED
    assert os.access(target / "bin/api", os.X_OK) and not os.access(target / "app.yaml", os.X_OK)
    again = tmp_path / "again"
    again.mkdir()
    assert digest_of(copy_source(target, again)) == digest_of(manifest)
    (target / "bin/api").chmod(0o644)
    third = tmp_path / "third"
    third.mkdir()
    assert digest_of(copy_source(target, third)) != digest_of(manifest)


BAD = {
    "parent": ([Item("../x")], "`../x` escapes the directory"),
    "parent within": ([Item("a/../../x")], "escapes the directory"),
    "absolute": ([Item("/etc/x")], "`/etc/x` has an absolute path"),
    "link out": ([link("a/b", "../../x")], "`a/b` is a link to `../../x`, which is outside"),
    "absolute link": ([link("a", "/etc")], "is a link to `/etc`, which is outside"),
    "link through a link": ([link("here", "."), link("out", "here/../x")],
     "`out` is a link to `here/../x`, which is outside"),
    "below a link": ([link("a", "b"), Item("a/x")], "`a/x` is in `a`, which is a file or a link"),
    "below a file": ([Item("a"), Item("a/x")], "`a/x` is in `a`, which is a file or a link"),
    "circle": ([link("a", "b"), link("b", "a")], "is a symlink loop"),
    "twice": ([Item("a"), Item("./a")], "`./a` is a duplicate"),
    "file and folder": ([Item("a/x"), Item("a")], "`a` is a duplicate"),
    "case": ([Item("Read.me"), Item("read.me")], "`read.me` differs from `Read.me` only in case"),
    "case of a folder": ([Item("Lib/x"), Item("lib/y")], "`lib/y` differs from `Lib` only"),
    "pipe": ([Item("a", kind=tarfile.FIFOTYPE)], "`a` is a device, pipe or socket"),
    "long name": ([Item("n" * 256)], "has a name that is too long"),
    "out of the top folder": ([Item("shop/app.yaml", APP), link("shop/x", "../y")],
     "is a link to `../y`, which is outside"),
}  # fmt: skip


@pytest.mark.parametrize("write", [write_tar, write_zip], ids=["tar.gz", "zip"])
@pytest.mark.parametrize("case", BAD)
def test_a_bad_entry_is_reported_and_nothing_is_written(tmp_path: Path, target: Path, write: Write, case: str) -> None:
    items, expected = BAD[case]
    good = [] if "top folder" in case else [Item("app.yaml", APP)]
    archive = write(tmp_path / "shop", [*good, *items])
    with pytest.raises(Refused) as refused:
        copy_source(archive, target)
    assert expected in refused.value.message and "cannot use shop" in refused.value.message
    assert tree(tmp_path / "place") == {"release": "/"}


@pytest.mark.parametrize(
    ("items", "told"),
    [
        ([Item("dev", kind=tarfile.CHRTYPE)], "is a device"),
        ([Item("a", "x"), Item("b", kind=tarfile.LNKTYPE, target="../a")], "is a hard link to `../a`"),
        ([Item("b", kind=tarfile.LNKTYPE, target="/etc/hostname")], "is a hard link to `/etc/hostname`"),
        ([link("a", "x"), Item("b", kind=tarfile.LNKTYPE, target="a")], "is a hard link to `a`"),
    ],
)  # fmt: skip
def test_special_tar_entries_are_refused(tmp_path: Path, target: Path, items: Sequence[Item], told: str) -> None:
    with pytest.raises(Refused, match=told):
        copy_source(write_tar(tmp_path / "shop", items, "w"), target)
    assert not tree(target)


def test_hard_links_share_a_file(tmp_path: Path, target: Path) -> None:
    items = [Item("x/app.yaml", APP), Item("x/a", "one", mode=0o755), Item("x/b", kind=tarfile.LNKTYPE, target="x/a")]
    manifest = copy_source(write_tar(tmp_path / "shop", items), target)
    assert tree(target) == {"app.yaml": APP, "a": "one", "b": "one"} and manifest["a"] == manifest["b"]


def test_archive_bombs_are_refused_before_unpacking(
    tmp_path: Path, target: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(entries, "GROWTH_FREE_BYTES", 2**20)
    zeros = Item("zeros", "\0" * 2**24)
    for write in (write_tar, write_zip):
        with pytest.raises(Refused, match=r"the entry `zeros` expands the archive beyond \d+ MiB, 100 times"):
            copy_source(write(tmp_path / "bomb", [zeros]), target)
    headers = gzip.compress(tarfile.TarInfo("x").tobuf() * 2**17)  # likewise for non-files
    (tmp_path / "bomb").write_bytes(headers)
    monkeypatch.setattr(archives, "HEADERS_BYTES_MAX", 2**20)
    with pytest.raises(Refused, match=r"is a duplicate|expands to more than"):
        copy_source(tmp_path / "bomb", target)
    assert not tree(target)


def test_an_oversized_archive_header_cannot_exhaust_memory(tmp_path: Path, target: Path) -> None:
    """The header declares a 1 GiB name for the next entry."""
    info = tarfile.TarInfo("././@LongLink")
    info.type, info.size = tarfile.GNUTYPE_LONGNAME, 2**30
    (tmp_path / "shop.tgz").write_bytes(gzip.compress(info.tobuf() + bytes(2**20)))
    with pytest.raises(Refused, match="invalid header length"):
        copy_source(tmp_path / "shop.tgz", target)


def test_a_source_with_too_many_entries_is_refused(
    tmp_path: Path, target: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(entries, "ENTRIES_MAX", 10)
    with pytest.raises(Refused, match="it contains more than 10 files and directories"):
        copy_source(write_tar(tmp_path / "shop", [Item(f"{number}/x") for number in range(6)]), target)


@pytest.mark.parametrize("size", [0, 1, 100, 512, 2000])
@pytest.mark.parametrize("mode", ["w", "w:gz"])
def test_a_truncated_archive_is_refused(tmp_path: Path, target: Path, size: int, mode: str) -> None:
    whole = write_tar(tmp_path / "whole", GOOD, mode).read_bytes()
    (tmp_path / "part").write_bytes(whole[: min(size, len(whole) - 10)])
    with pytest.raises(Refused, match="cannot use part: the file is corrupt or is not an archive"):
        copy_source(tmp_path / "part", target)
    assert not tree(target)


@pytest.mark.parametrize("write", [write_tar, write_zip], ids=["tar.gz", "zip"])
def test_damaged_archives_end_in_a_refusal(tmp_path: Path, write: Write) -> None:
    """Arbitrary corruption raises only Refused, and writes nothing outside the directory."""
    chance = random.Random(int(os.environ.get("TEST_SEED", "1")))
    plain = write is write_tar
    whole = write(tmp_path / "whole", GOOD).read_bytes()
    whole = gzip.decompress(whole) if plain else whole
    directory = tmp_path / "place"
    refused = 0
    for number in range(200):
        data = bytearray(whole)
        for _ in range(chance.choice((1, 1, 2, 8, 40))):
            data[chance.randrange(len(data))] = chance.choice((0, 1, 0x2F, 0x2E, 0x80, 0xFF, chance.randrange(256)))
        if plain:
            _with_checksums(data)
        archive, target = tmp_path / "damaged", directory / str(number)
        archive.write_bytes(gzip.compress(data, 1) if plain and number % 2 else data)
        target.mkdir(parents=True)
        try:
            copy_source(archive, target)
        except Refused:
            refused += 1
    assert refused > 20
    outside = [path for path in directory.rglob("*") if path.is_symlink() and not _stays(path, directory)]
    assert not outside and {path.name for path in tmp_path.iterdir()} == {"whole", "damaged", "place"}


def _with_checksums(data: bytearray) -> None:
    """Correct the checksums of the headers, so that their other fields are read."""
    for at in range(0, len(data) - 511, 512):
        if data[at + 257 : at + 262] == b"ustar":
            data[at + 148 : at + 156] = b" " * 8
            data[at + 148 : at + 156] = b"%06o\0 " % sum(data[at : at + 512])


def _stays(path: Path, place: Path) -> bool:
    top = place / path.relative_to(place).parts[0]
    return Path(os.path.realpath(path)).is_relative_to(os.path.realpath(top))


def test_copying_a_directory_omits_non_source_files(tmp_path: Path, target: Path) -> None:
    source, home = tmp_path / "shop", tmp_path / "shop" / "home"
    for name in (".git/config", "lib/__pycache__/a.pyc", ".venv/pyvenv.cfg", ".venv/bin/python", "home/modules/x"):
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_text("")
    (source / "app.yaml").write_text(APP)
    (source / "Makefile").write_text("a")
    (source / "makefile").write_text("b")  # a file system that has both may keep both
    os.mkfifo(source / "pipe")
    copy_source(source, target, without=[home])
    assert tree(target) == {"app.yaml": APP, "Makefile": "a", "makefile": "b", "lib": "/"}


def test_a_symlink_out_of_the_source_directory_is_refused(tmp_path: Path, target: Path) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/data").symlink_to("/srv")
    with pytest.raises(Refused, match="the entry `data` is a link to `/srv`, which is outside the directory"):
        copy_source(tmp_path / "shop", target)


def test_a_partial_digest_covers_only_the_listed_paths() -> None:
    manifest = {"app.yaml": "1", "feed.py": "2", "lib/a.py": "3", "library": "4"}
    whole = digest_of(manifest)
    assert digest_of({**manifest, "library": "5"}, ["feed.py", "lib/"]) == digest_of(manifest, ["feed.py", "lib"])
    assert digest_of({**manifest, "lib/a.py": "5"}, ["lib/"]) != digest_of(manifest, ["lib/"])
    assert digest_of({**manifest, "app.yaml": "5"}, but=["app.yaml"]) == digest_of(manifest, but=["app.yaml"]) != whole


def test_a_missing_source_raises_not_found(tmp_path: Path, target: Path) -> None:
    with pytest.raises(NotFound, match="cannot find"):
        copy_source(tmp_path / "nothing", target)
