"""Public keys, and the lines of grants in authorized_keys."""

import shutil
import subprocess
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.host.authorized_keys import AuthorizedKeys, fingerprint, parse_public_key
from support.grants import public_key


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "ssh/authorized_keys"
    monkeypatch.setenv("HEADWORKS_AUTHORIZED_KEYS", str(path))
    return path


def keys_of(home: Path) -> AuthorizedKeys:
    (home / "runtime").mkdir(parents=True)
    return AuthorizedKeys(home)


@pytest.mark.skipif(not shutil.which("ssh-keygen"), reason="needs OpenSSH")
@pytest.mark.parametrize("kind", ["ed25519", "ecdsa", "rsa"])
def test_openssh_parses_the_authorized_keys_entry(tmp_path: Path, file: Path, kind: str) -> None:
    subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", "", "-f", tmp_path / "id"], check=True)
    key = parse_public_key((tmp_path / "id.pub").read_text())
    keys_of(tmp_path / 'Ann\'s "home"').update({"1": key})
    assert fingerprint(key) in subprocess.check_output(["ssh-keygen", "-lf", file], text=True)
    assert file.read_text().startswith('restrict,command="')
    assert (file.stat().st_mode & 0o777, file.parent.stat().st_mode & 0o777) == (0o600, 0o700)
    with pytest.raises(Refused, match="private key"):
        parse_public_key((tmp_path / "id").read_text())


def test_only_one_plain_key_is_accepted() -> None:
    key = public_key()
    assert parse_public_key(f"\ufeff{key} Ann's laptop\r\n") == key
    for text in (
        "",
        key[:-4],
        key[:-1],
        f"{key} a\n{key}",
        f"no-pty {key}",
        f"ssh-rsa {key[12:]}",
        f"{key} {'x' * 9000}",
    ):
        with pytest.raises(Refused):
            parse_public_key(text)


def test_other_lines_and_platforms_are_preserved(tmp_path: Path, file: Path) -> None:
    first, second = keys_of(tmp_path / "a"), keys_of(tmp_path / "b")
    unrestricted, disabled, other = public_key(), public_key(), public_key()
    original = f"# {disabled}\r\n\n{unrestricted} ".encode() + b"caf\xe9"
    file.parent.mkdir()
    file.symlink_to(tmp_path / "target")
    file.write_bytes(original)
    assert first.update({"1": disabled, "2": unrestricted}) == ["2"]
    assert second.update({"3": other, "4": disabled}) == ["4"]
    assert [first.is_listed_elsewhere(key) for key in (disabled, unrestricted, other)] == [False, True, True]
    both = file.read_bytes()
    first.update({"1": disabled})
    assert file.read_bytes() == both
    first.update({})
    assert [file.read_bytes().count(key.encode()) for key in (disabled, unrestricted, other)] == [1, 1, 1]
    second.update({})
    assert file.read_bytes() == original + b"\n"
    assert file.is_symlink()
