"""Streams downloads of any size from other nodes to a file. Blocking."""

import json
import re
from contextlib import suppress
from io import BufferedReader
from pathlib import Path

from headworks.errors import Unavailable, from_dict
from headworks.foundation import files, http_client
from headworks.foundation.disk_space import DISK_FULL
from headworks.nodes.calls import context_of, open_tls, unreachable
from headworks.nodes.identity import Identity, Peer

PART_BYTES = 1 << 18
IDLE_TIMEOUT_S = 30.0
ERROR_BYTES_MAX = 1 << 16
_ETAG = re.compile(rb'"[!#-~]+"')


def download(identity: Identity, node: Peer, target: str, path: Path, *, resume: bool = False) -> None:
    """Save the response to a GET request. Raises the node's error, or Unavailable.

    With `resume`, the ETag is stored beside the file, and a later call requests only the rest of the same content.
    """
    headers = {"Host": "headworks", "Connection": "close"}
    etag_file, offset = Path(f"{path}.etag") if resume else None, 0
    with suppress(FileNotFoundError):
        if etag_file is not None and _ETAG.fullmatch(etag := etag_file.read_bytes()):
            offset = max(0, path.stat().st_size - 1)  # an empty range would be an error
            headers |= {"Range": f"bytes={offset}-", "If-Range": etag.decode()}
    try:
        with open_tls(context_of(identity), identity.platform, node, IDLE_TIMEOUT_S) as connection:
            connection.sendall(http_client.request_head("GET", target, headers))
            with connection.makefile("rb") as response:
                _receive(response, path, node, offset, etag_file)
    except OSError as error:
        if error.filename is not None or error.errno in DISK_FULL:  # a local file error
            raise
        raise unreachable(error, node) from error


def _receive(response: BufferedReader, path: Path, node: Peer, offset: int, etag_file: Path | None) -> None:
    status, fields = http_client.read_head(response)
    if status not in (200, 206):
        raise from_dict(json.loads(response.read(ERROR_BYTES_MAX)))
    left = int(fields[b"content-length"])
    with path.open("r+b" if status == 206 else "wb") as file:
        if status == 206:
            file.seek(offset)
        elif etag_file is not None:
            files.replace(etag_file, fields.get(b"etag", b""), durable=False)
        while left and (part := response.read1(min(left, PART_BYTES))):
            left -= len(part)
            file.write(part)
    if left:
        raise Unavailable(
            f"cannot read the response from {node.name}: the connection closed unexpectedly", hint="try again"
        )
