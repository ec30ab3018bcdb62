"""A checksum beside an archive counts in the forms that common tools write."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.host.releases.signatures import checked_archive

SUM, OTHER = (hashlib.sha256(data).hexdigest() for data in (b"archive", b"other"))


def checked(folder: Path, checksum: bytes) -> str:
    (folder / "shop 1.tgz").write_bytes(b"archive")
    (folder / "shop 1.tgz.sha256").write_bytes(checksum)
    with checked_archive(folder, folder / "shop 1.tgz") as (copy, told):
        assert copy.read_bytes() == b"archive"
    return told


@pytest.mark.parametrize(
    "checksum",
    [
        SUM.encode(),
        f"{SUM} *dist/renamed.tgz\r\n".encode(),
        f"SHA256 (shop 1.tgz) = {SUM}\n".encode(),
        f"SHA2-256(shop 1.tgz)= {SUM}\n".encode(),
        f"{SUM.upper()}\r\n".encode("utf-16"),
        f"\r\nAlgorithm  Hash  Path\r\n---------  ----  ----\r\nSHA256     {SUM.upper()}  C:\\Us...\r\n".encode(
            "utf-16"
        ),
        f"Algorithm : SHA256\r\nHash      : {SUM.upper()}\r\nPath      : C:\\dist\\shop 1.tgz\r\n".encode(),
        f"SHA256  {OTHER}  C:\\dist\\shop 2.tgz\r\nSHA256  {SUM}  C:\\dist\\shop 1.tgz\r\n".encode(),
        f"SHA256 hash of shop 1.tgz:\r\n{SUM}\r\nCertUtil: -hashfile command completed successfully.\r\n".encode(),
        f"{OTHER}  shop 2.tgz\n{SUM}  ./shop 1.tgz\n".encode(),
    ],
)
def test_U2_it_fits(tmp_path: Path, checksum: bytes) -> None:
    assert checked(tmp_path, checksum) == ", checksum verified"


@pytest.mark.parametrize("checksum", ["", OTHER, SUM[:-1], f"{SUM}  a.tgz\n{OTHER}  shop 1.tgz", f"{SUM} a\n{SUM} b"])
def test_U2_it_does_not_fit(tmp_path: Path, checksum: str) -> None:
    with pytest.raises(Refused, match="SHA-256"):
        checked(tmp_path, checksum.encode())
    assert not list(tmp_path.glob("modules/*"))
