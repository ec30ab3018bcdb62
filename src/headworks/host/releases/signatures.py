"""Checksums and signatures: whether an archive is whole, which archives may be deployed, and who made them.

A file `shop-1.5.tar.gz.sha256` beside an archive, as `sha256sum` writes it, must fit the archive.

When the home has a file `modules/allowed_signers`, in the format of ssh, each archive needs a signature by one of these
keys: `ssh-keygen -Y sign -f KEY -n file shop-1.5.tar.gz` writes it beside the archive, as `shop-1.5.tar.gz.sig`.

The archive is copied first, and the copy is checked and unpacked. So a user who may write into `deploy/` cannot
exchange it in between.

Who calls this: `cli/commands/deploy.py`.
"""

from __future__ import annotations

import codecs
import hashlib
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path, PureWindowsPath

from headworks.errors import Denied, NotFound, Refused
from headworks.home import apps_folder
from headworks.host.releases.folders import CHECKSUM, SIGNATURE, ReleaseFolder

SIGNERS = "allowed_signers"
NAMESPACE = "file"
CHECKSUM_BYTES_MAX = 1 << 20
_SUM = re.compile(r"\\?(?P<sum>[0-9a-fA-F]{64})(?:\s+\*?(?P<name>.+))?")  # sha256sum
_TAGGED_SUM = re.compile(r"SHA2?-?256 ?\((?P<name>.+)\) ?= ?(?P<sum>[0-9a-fA-F]{64})")  # BSD, OpenSSL
_POWERSHELL_SUM = re.compile(r"(?:SHA256|Hash\s*:)\s+(?P<sum>[0-9a-fA-F]{64})(?:\s+(?P<name>.+))?")  # Get-FileHash
_FORMS = (_SUM, _TAGGED_SUM, _POWERSHELL_SUM)


@contextmanager
def checked_archive(home: Path, archive: Path) -> Iterator[tuple[Path, str]]:
    """The archive to unpack, and what was checked, for the history. Raises Refused or Denied."""
    signers, expected = Path(apps_folder(home), SIGNERS), _expected_sum(archive)
    is_signed = signers.exists()
    if not is_signed and not expected:
        yield archive, ""
        return
    folder = ReleaseFolder.create(home)  # if this process is killed, the next deployment removes it
    try:
        copy, signature, checked = folder.path / archive.name, folder.path / f"{archive.name}{SIGNATURE}", ""
        folder.path.chmod(0o700)
        shutil.copyfile(archive, copy)
        if expected:
            _check_sum(copy, expected)
            checked += ", checksum verified"
        if is_signed:
            try:
                shutil.copyfile(f"{archive}{SIGNATURE}", signature)
            except FileNotFoundError:
                hint = f"`ssh-keygen -Y sign -f KEY -n {NAMESPACE} {archive.name}` writes {signature.name}"
                raise Denied(f"cannot deploy {archive.name}: it is not signed", hint=hint) from None
            checked += f", signed by {_signer(copy, signature, signers)}"
        yield copy, checked
    finally:
        folder.discard()


def _expected_sum(archive: Path) -> str:
    """The SHA-256 that the file beside an archive has for it; empty without such a file."""
    path = Path(f"{archive}{CHECKSUM}")
    if not path.is_file():
        return ""
    with path.open("rb") as file:
        data = file.read(CHECKSUM_BYTES_MAX)
    text = data.decode("utf-16" if data.startswith(codecs.BOM_UTF16_LE) else "utf-8-sig", "replace")  # PowerShell
    lines = [line.strip() for line in text.splitlines()]
    found = [one for line in lines for form in _FORMS if (one := form.fullmatch(line))]
    if len(found) > 1:  # a single one counts also if the archive was renamed
        found = [one for one in found if PureWindowsPath(one["name"] or "").name == archive.name]
    if len(found) != 1:
        hint = f"`sha256sum {archive.name} > {path.name}` writes it"
        raise Refused(f"cannot deploy {archive.name}: {path.name} has no SHA-256 of it", hint=hint, code="bad_checksum")
    return found[0]["sum"].lower()


def _check_sum(archive: Path, expected: str) -> None:
    with archive.open("rb") as file:
        actual = hashlib.file_digest(file, "sha256").hexdigest()
    if actual != expected:
        problem = f"its SHA-256 is {actual}, and {archive.name}{CHECKSUM} says {expected}"
        hint = "it is incomplete, or another file: copy both again; nothing was unpacked"
        raise Refused(f"cannot deploy {archive.name}: {problem}", hint=hint, code="bad_checksum")


def _signer(archive: Path, signature: Path, signers: Path) -> str:
    """The name in `allowed_signers` of the key that made this signature."""
    names = _ssh_keygen(archive, "find-principals", "-s", str(signature), "-f", str(signers))
    for name in names.splitlines():
        known = ("-f", str(signers), "-I", name, "-n", NAMESPACE, "-s", str(signature))
        if _ssh_keygen(archive, "verify", *known):
            return name
    hint = f"{signers} lists the keys that may sign; the signature must be of exactly this file, with `-n {NAMESPACE}`"
    raise Denied(f"cannot deploy {archive.name}: its signature is not valid here", hint=hint)


def _ssh_keygen(archive: Path, *words: str) -> str:
    """The output of `ssh-keygen -Y`; empty when it refuses."""
    try:
        with archive.open("rb") as file:
            done = subprocess.run(["ssh-keygen", "-Y", *words], stdin=file, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        hint = "install the client of OpenSSH, or remove the file `allowed_signers`"
        raise NotFound("cannot check signatures: there is no program `ssh-keygen`", hint=hint) from None
    return "" if done.returncode else done.stdout
