"""Verifies the checksums and signatures of archives.

A `shop-1.5.tar.gz.sha256` file next to an archive, in `sha256sum` format, must match it.

If the home has `modules/allowed_signers`, in OpenSSH's format, every archive must be signed by one of its keys.
`ssh-keygen -Y sign -f KEY -n file shop-1.5.tar.gz` creates the signature, `shop-1.5.tar.gz.sig`.

A private copy of the archive is verified and unpacked, so a user with write access to `deploy/` cannot swap it in
between.

Used by `operations/releases/deployment.py`, and by `operations/releases/fetching.py` on the other nodes.
"""

import base64
import hashlib
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from headworks.errors import Denied, NotFound, Refused
from headworks.foundation.text_encoding import Undecodable, decode_utf8
from headworks.home import apps_directory
from headworks.host.releases.folders import CHECKSUM, SIGNATURE, ReleaseFolder
from headworks.native.files import O_NONBLOCK, open_descriptor

SIGNERS = "allowed_signers"
NAMESPACE = "file"
CHECKSUM_BYTES_MAX = 1 << 20
_DIGEST = r"(?P<sum>(?:[0-9a-fA-F]{2}[ :]?){31}[0-9a-fA-F]{2}|[A-Za-z0-9+/]{43}=)"  # also in pairs, or in Base64
_SUM = re.compile(rf"\\?(?:sha256:)?{_DIGEST}(?:\s+(?P<name>.+))?")  # sha256sum, shasum, `sha256 -r`, certutil
_TAGGED_SUM = re.compile(rf"\\?(?:SHA2?-?256 ?\((?P<name>.+)\)|\(stdin\)) ?= ?{_DIGEST}")  # BSD, cksum, OpenSSL
_POWERSHELL_SUM = re.compile(rf"(?:SHA256|Hash\s*:)\s+{_DIGEST}(?:\s+(?P<name>.+))?")  # Get-FileHash
_FORMS = (_SUM, _TAGGED_SUM, _POWERSHELL_SUM)


@contextmanager
def checked_archive(home: Path, archive: Path) -> Iterator[tuple[Path, str]]:
    """Yield the archive to unpack, and a summary of the checks for the history. Raises Refused or Denied."""
    signers, expected = Path(apps_directory(home), SIGNERS), _expected_sum(archive)
    is_signed = signers.exists()
    if not is_signed and not expected:
        yield archive, ""
        return
    scratch = ReleaseFolder.create(home)  # if this process is killed, the next deployment removes it
    try:
        copy, signature, checked = scratch.path / archive.name, scratch.path / f"{archive.name}{SIGNATURE}", ""
        scratch.path.chmod(0o700)
        shutil.copyfile(archive, copy)
        if expected:
            _check_sum(copy, expected)
            checked += ", checksum verified"
        if is_signed:
            try:
                shutil.copyfile(f"{archive}{SIGNATURE}", signature)
            except FileNotFoundError:
                hint = f"create {signature.name} with `ssh-keygen -Y sign -f KEY -n {NAMESPACE} {archive.name}`"
                raise Denied(f"cannot deploy {archive.name}: it is not signed", hint=hint) from None
            checked += f", signed by {_signer(copy, signature, signers)}"
        yield copy, checked
    finally:
        scratch.discard()


def _expected_sum(archive: Path) -> str:
    """The archive's SHA-256 from its checksum file, or an empty string if there is no such file."""
    path = Path(f"{archive}{CHECKSUM}")
    if not os.path.lexists(path):
        return ""
    hint = f"create it with `sha256sum {archive.name} > {path.name}`"
    try:
        with open(
            path, "rb", opener=lambda name, flags: open_descriptor(name, flags | O_NONBLOCK)
        ) as file:  # may be a FIFO
            data = file.read(CHECKSUM_BYTES_MAX) or b""
    except OSError as error:
        problem = f"{path.name} is unreadable ({(error.strerror or 'unknown error').lower()})"
        raise Refused(f"cannot deploy {archive.name}: {problem}", hint=hint, code="bad_checksum") from None
    try:
        text = decode_utf8(data)
    except Undecodable as error:
        message = f"cannot deploy {archive.name}: in {path.name}, {error.message}"
        raise Refused(message, hint=error.hint, code="bad_checksum") from None
    lines = [line.strip() for line in re.split(r"[\r\n\0]", text)]  # `sha256sum --zero`
    matches = [match for line in lines for form in _FORMS if (match := form.fullmatch(line))]
    if len(matches) > 1:  # a single checksum is accepted even if the archive was renamed
        matches = [match for match in matches if _is_about(match, archive.name)]
    sums = {_to_hex(match["sum"]) for match in matches}  # `>>` may have written it twice
    if len(sums) != 1:
        raise Refused(
            f"cannot deploy {archive.name}: {path.name} contains no SHA-256 checksum for it",
            hint=hint,
            code="bad_checksum",
        )
    return sums.pop()


def _is_about(line: re.Match[str], name: str) -> bool:
    """Whether a line names this file, optionally after a directory or a mode flag.

    If the line begins with a backslash, backslashes in the name are doubled.
    """
    written = name.replace("\\", "\\\\") if line[0].startswith("\\") else name
    return re.fullmatch(rf"(?:.*[/\\]|[*?U])?{re.escape(written)}", line["name"] or "") is not None


def _to_hex(digest: str) -> str:
    return base64.b64decode(digest).hex() if digest.endswith("=") else re.sub("[ :]", "", digest).lower()


def _check_sum(archive: Path, expected: str) -> None:
    with archive.open("rb") as file:
        actual = hashlib.file_digest(file, "sha256").hexdigest()
    if actual != expected:
        problem = f"its SHA-256 checksum is {actual}, but {archive.name}{CHECKSUM} specifies {expected}"
        hint = "the artifact is incomplete or is a different file; copy both files again; nothing was unpacked"
        raise Refused(f"cannot deploy {archive.name}: {problem}", hint=hint, code="bad_checksum")


def _signer(archive: Path, signature: Path, signers: Path) -> str:
    """The name in `allowed_signers` of the key that made this signature."""
    names = _ssh_keygen(archive, "find-principals", "-s", str(signature), "-f", str(signers))
    for name in names.splitlines():
        options = ("-f", str(signers), "-I", name, "-n", NAMESPACE, "-s", str(signature))
        if _ssh_keygen(archive, "verify", *options):
            return name
    hint = f"sign this exact file with `-n {NAMESPACE}` and a key listed in {signers}"
    raise Denied(f"cannot deploy {archive.name}: signature verification failed", hint=hint)


def _ssh_keygen(archive: Path, *args: str) -> str:
    """The output of `ssh-keygen -Y`, or an empty string if it fails."""
    try:
        with archive.open("rb") as file:
            result = subprocess.run(
                ["ssh-keygen", "-Y", *args], stdin=file, capture_output=True, text=True, check=False
            )
    except FileNotFoundError:
        hint = "install the OpenSSH client, or remove the file `allowed_signers`"
        raise NotFound("cannot verify signatures: `ssh-keygen` not found", hint=hint) from None
    return "" if result.returncode else result.stdout
