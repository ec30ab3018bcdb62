"""The remote user, as a command on the server sees them: their grant, files, stdin and browser."""

# ruff: noqa: TID251 (runs on the server)

import json
import os
import socket
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any
lazy import termios

from headworks.cli.remote.protocol import CHUNK_BYTES, MESSAGE_BYTES_MAX, UPLOAD_BYTES_MAX
from headworks.errors import Refused, Unavailable, from_dict
lazy from headworks.client.change_origin import REVISION_VARIABLE, note_revision
lazy from headworks.host.releases.sources import NOT_SOURCE, copy_source

TUNNEL_FILE = "tunnel"  # in the scratch directory: the only address that the client may connect to


@dataclass
class RemoteCaller:
    """`scratch` is removed when the command ends. A grant is tied to one `home`; an ordinary key has None."""

    name: str
    role: str
    app: str
    home: Path | None
    scratch: Path
    connection: socket.socket

    def ask(self, kind: str, body: IO[bytes] | None = None, **fields: Any) -> dict[str, Any]:
        """Send a request to `checkout.py`, and write the content of its reply to `body`."""
        self.connection.sendall(json.dumps({"kind": kind, **fields}).encode() + b"\n")
        with self.connection.makefile("rb") as stream:
            try:
                reply = dict(json.loads(stream.readline(MESSAGE_BYTES_MAX)))
                remaining = int(reply.get("size", 0))
            except ValueError, TypeError:
                raise Refused("cannot parse the client's reply") from None
            if "error" in reply:
                raise from_dict(reply["error"])
            if not 0 <= remaining <= 2 * UPLOAD_BYTES_MAX:  # allows for the headers of an archive
                raise Refused("cannot receive the files: they are too large")
            while remaining and body is not None:
                if not (chunk := stream.read(min(remaining, CHUNK_BYTES))):
                    raise Unavailable("cannot receive the files: connection lost")
                remaining -= body.write(chunk)
        return reply

    def fetch_file(self, path: str, suffix: str = "") -> str:
        """Copy a file of the client into the working directory, and return its name."""
        name = os.path.basename(path.replace("\\", "/")) + suffix
        if os.path.lexists(name):  # two arguments can have the same base name
            name = f"{len(os.listdir())}-{name}"
        with open(name, "xb") as file:
            self.ask("file", file, paths=[path], suffix=suffix)
        return name

    def fetch_tree(self, kind: str, paths: list[str | None], target: Path) -> dict[str, Any]:
        """Unpack a directory of the client, with the checks of a deployed archive."""
        archive = self.scratch / "files" / "the working copy"
        with archive.open("xb") as file:
            reply = self.ask(kind, file, paths=paths, excluded=sorted(NOT_SOURCE))
        if reply["size"]:
            target.mkdir(parents=True)
            reply["manifest"] = copy_source(archive, target)
            reply["names"] = list(reply["manifest"])
        archive.unlink()
        os.environ[REVISION_VARIABLE] = json.dumps(reply["git"])
        note_revision(target)
        return reply

    def forward_stdin(self) -> None:
        """The client's terminal becomes raw, so this one has to translate newlines."""
        if os.isatty(0) and os.isatty(1):
            mode = termios.tcgetattr(1)
            mode[1] |= termios.OPOST
            termios.tcsetattr(1, termios.TCSANOW, mode)
        self.ask("stdin")

    def forward_port(self, host: str, port: int) -> int:
        """Forward a loopback port of the client to this address, and return that port."""
        (self.scratch / TUNNEL_FILE).write_text(json.dumps([host, port]))
        return int(self.ask("listen")["port"])
