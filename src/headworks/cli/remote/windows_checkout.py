"""Restores what a checkout on Windows lacks before it is sent: execute bits, symlinks and LF line endings."""

import io
import re
import tarfile
from pathlib import Path
from typing import NamedTuple

HEAD_BYTES = 4096
GIT_PROGRAM, GIT_SYMLINK = "100755", "120000"
_ENTRY = re.compile(r"(\d+) \w+ \d\ti/(\S*) +w/(\S*) +attr/([^\t]*)\t([^\0]*)\0")
_PRIVATE_KEY = re.compile(rb"^-----BEGIN [A-Z ]*PRIVATE KEY-----", re.MULTILINE)


class TrackedFile(NamedTuple):
    """A file in Git's index."""

    mode: str = ""
    is_converted: bool = False  # it has CRLF here, but would have LF in a checkout on Linux


def tracked_files(listing: str) -> dict[str, TrackedFile]:
    """Parse the output of `git ls-files -z --stage --eol`."""
    return {
        name: TrackedFile(mode, (stored, local) == ("lf", "crlf") and not {"eol=crlf", "-text"} & {*attributes.split()})
        for mode, stored, local, attributes, name in _ENTRY.findall(listing)
    }


def add_for_linux(archive: tarfile.TarFile, path: Path, name: str, tracked: TrackedFile) -> None:
    """Add a file or directory. Of the files that Git has not converted, only scripts get new line endings."""
    member = archive.gettarinfo(path, name)
    member.mode = 0o755
    if member.isfile() and tracked.mode == GIT_SYMLINK:  # Git wrote the target into a plain file
        member.type = tarfile.SYMTYPE
        member.linkname = path.read_text(errors="replace")
        member.size = 0
    if not member.isfile():
        member.linkname = member.linkname.replace("\\", "/")
        archive.addfile(member)
        return
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
        file.seek(0)
        if tracked.mode != GIT_PROGRAM and not head.startswith((b"#!", b"\x7fELF")):
            member.mode = 0o600 if _PRIVATE_KEY.search(head) else 0o644
        is_script = head.startswith(b"#!") or name.endswith(".sh")
        if tracked.is_converted or (is_script and head.partition(b"\n")[0].endswith(b"\r")):
            content = file.read().replace(b"\r\n", b"\n")
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
        else:
            archive.addfile(member, file)
