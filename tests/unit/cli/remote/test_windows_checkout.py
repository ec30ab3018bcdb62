"""A checkout made with Git's Windows settings is sent as Linux would check it out."""

import subprocess
import tarfile

from headworks.cli.remote import checkout


def test_line_endings_modes_and_symlinks_are_restored(tmp_path, monkeypatch):
    source, clone = tmp_path / "source", tmp_path / "clone"
    source.mkdir()
    tracked = {"my tool": b"a\n", "export.csv": b"a\r\n", "run.bat": b"a\n", ".gitattributes": b"*.bat eol=crlf\n"}
    for name, content in tracked.items():
        (source / name).write_bytes(content)
    script = """
        chmod +x 'my tool'; ln -s export.csv link; git init -q; git add .
        git -c user.name=test -c user.email=test@example.org commit -qm test
        git clone -q -c core.autocrlf=true -c core.symlinks=false . ../clone
    """
    subprocess.run(["sh", "-ec", script], cwd=source, check=True)
    key = b"-----BEGIN PRIVATE KEY-----\r\n"
    untracked = {"new": b"#!/bin/sh\r\nls\r\n", "installer": b"#!/bin/sh\n\0\r\n", "data": b"a\r\n", "key": key}
    for name, content in untracked.items():
        (clone / name).write_bytes(content)
    expected = {
        "my tool": (0o755, b"a\n"),
        "export.csv": (0o644, b"a\r\n"),
        "link": (0o755, b"a\r\n"),
        "run.bat": (0o644, b"a\r\n"),
        "new": (0o755, b"#!/bin/sh\nls\n"),
        "installer": (0o755, untracked["installer"]),
        "data": (0o644, b"a\r\n"),
        "key": (0o600, key),
    }
    monkeypatch.setattr(checkout, "HAS_MODE_BITS", False)
    with tarfile.open(tmp_path / "sent.tar", "w") as archive:
        checkout._add_files(archive, clone, expected)
    with tarfile.open(tmp_path / "sent.tar") as archive:
        assert {member.name: (member.mode, archive.extractfile(member).read()) for member in archive} == expected
