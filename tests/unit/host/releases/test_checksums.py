"""A checksum file beside an archive is accepted in the formats of common tools."""

import base64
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
        f"{SUM.upper()}\r\n".encode("utf-8-sig"),
        f"\r\nAlgorithm  Hash  Path\r\n---------  ----  ----\r\nSHA256     {SUM.upper()}  C:\\Us...\r\n".encode(),
        f"Algorithm : SHA256\r\nHash      : {SUM.upper()}\r\nPath      : C:\\dist\\shop 1.tgz\r\n".encode(),
        f"SHA256  {OTHER}  C:\\dist\\shop 2.tgz\r\nSHA256  {SUM}  C:\\dist\\shop 1.tgz\r\n".encode(),
        f"SHA256 hash of shop 1.tgz:\r\n{SUM}\r\nCertUtil: -hashfile command completed successfully.\r\n".encode(),
        f"{OTHER}  shop 2.tgz\n{SUM}  ./shop 1.tgz\n".encode(),
        f"{OTHER}  shop 2.tgz\0{SUM}  shop 1.tgz\0".encode(),
        f"{OTHER} Ushop 2.tgz\n{SUM} Ushop 1.tgz\n".encode(),
        f"{OTHER} *my shop 1.tgz\n{SUM} *shop 1.tgz\n{SUM} *shop 1.tgz\n".encode(),
        f"\\SHA256 (dist\\\\shop 1.tgz) = {SUM}\n".encode(),
        f"(stdin)= {SUM}\n".encode(),
        f"sha256:{SUM}\n".encode(),
        f"SHA2-256(shop 1.tgz)= {bytes.fromhex(SUM).hex(':')}\n".encode(),
        f"SHA256 hash of file shop 1.tgz:\r\n{bytes.fromhex(SUM).hex(' ')}\r\n".encode(),
        b"SHA256 (shop 1.tgz) = " + base64.b64encode(bytes.fromhex(SUM)),
    ],
)
def test_a_matching_checksum_is_accepted(tmp_path: Path, checksum: bytes) -> None:
    assert checked(tmp_path, checksum) == ", checksum verified"


@pytest.mark.parametrize("checksum", ["", OTHER, SUM[:-1], f"{SUM}  a.tgz\n{OTHER}  shop 1.tgz", f"{SUM} a\n{SUM} b"])
def test_a_checksum_mismatch_is_refused(tmp_path: Path, checksum: str) -> None:
    with pytest.raises(Refused, match="SHA-256"):
        checked(tmp_path, checksum.encode())
    assert not list(tmp_path.glob("modules/*"))


def test_a_checksum_file_must_be_utf8(tmp_path: Path) -> None:
    with pytest.raises(Refused, match=r"line 1 is not valid UTF-8 \(save the file as UTF-8"):
        checked(tmp_path, SUM.encode("utf-16"))


def test_a_checksum_that_cannot_be_read_is_not_skipped(tmp_path: Path) -> None:
    (tmp_path / "shop.tgz.sha256").symlink_to("gone")
    with pytest.raises(Refused, match="no such file"), checked_archive(tmp_path, tmp_path / "shop.tgz"):
        pass
