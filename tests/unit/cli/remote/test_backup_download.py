"""A remote backup into a local file."""

import gzip

import pytest

from headworks.cli.remote.backup_download import download_backup, file_position
from headworks.errors import Refused, Unavailable


def download(*words, status=0, content=b"\xff\x00\n"):
    def run(arguments, output):
        assert "-" in arguments and file_position(arguments) is None
        output.write(content)
        if status is None:
            raise Unavailable("the connection was lost")
        return status

    arguments = ["backup", *map(str, words)]
    return download_backup(arguments, file_position(arguments), run)


@pytest.mark.parametrize(
    ("words", "position"),
    [("", None), ("-", None), ("--exclude a", None), ("--exclude a b", 3), ("--exclude=a b", 2), ("-- --kit", 2)],
)
def test_the_file_is_told_from_options(words, position):
    assert file_position(["backup", *words.split()]) == position


def test_the_file_is_private_and_compressed_by_its_name(tmp_path):
    assert download(target := tmp_path / "plant.tgz") == 0
    assert gzip.decompress(target.read_bytes()) == b"\xff\x00\n" and target.stat().st_mode & 0o777 == 0o600


def test_failures_keep_the_earlier_backup(tmp_path):
    (target := tmp_path / "plant.tar").write_bytes(b"earlier")
    with pytest.raises(Refused, match="exists"):
        download(target)
    with pytest.raises(Refused, match="--keep"):
        download(target, "--keep", "3")
    with pytest.raises(Unavailable):
        download(target, "--overwrite", status=None)
    assert download(target, "--overwrite", status=1) == 1
    assert download(target, "--overwrite", status=3, content=b"") == 3
    assert list(tmp_path.iterdir()) == [target] and target.read_bytes() == b"earlier"

    assert download(target, "--overwrite", status=3, content=b"incomplete") == 3
    assert (tmp_path / "plant.tar.before-incomplete").read_bytes() == b"earlier"
    assert target.read_bytes() == b"incomplete"
