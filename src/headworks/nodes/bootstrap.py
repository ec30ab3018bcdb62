"""Downloads Headworks from the inviting node, verifies the files and runs boot.sh to join the cluster.

Usage: bootstrap.py INVITATION.json [boot.sh options]. Embedded in cloud-init user data; standard library only.
"""

from __future__ import annotations

import hashlib
import http.client
import json
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

TIMEOUT_S = 30
RETRY_S = 600


def request(invitation: dict[str, Any], body: str) -> tuple[int, bytes]:
    """Send one request to the first address."""
    context = ssl.create_default_context(cadata=invitation["authority"])
    with (
        socket.create_connection(tuple(invitation["addresses"][0]), TIMEOUT_S) as plain,
        context.wrap_socket(plain, server_hostname=invitation["server_name"]) as tls,
    ):
        connection = http.client.HTTPConnection(invitation["server_name"])
        connection.sock = tls
        connection.request("POST", "/v1/nodes/setup", body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, response.read()


def fetch(invitation: dict[str, Any], path: str = "", offset: int = 0) -> bytes:
    """Fetch a chunk, or the manifest. Retries all addresses while the node is unavailable."""
    body = json.dumps({"token": invitation["token"], "path": path, "offset": offset})
    deadline, addresses = time.monotonic() + RETRY_S, invitation["addresses"]
    while True:
        try:
            status, data = request(invitation, body)
        except (OSError, http.client.HTTPException) as error:
            status, data = 503, str(error).encode()
        if status == 200:
            return data
        print(f"cannot download Headworks from {addresses[0][0]}: {data.decode(errors='replace')}", file=sys.stderr)
        if status < 500 or time.monotonic() > deadline:
            sys.exit(1)
        addresses.append(addresses.pop(0))
        time.sleep(2)


def verified(data: bytes, sha256: str, name: str) -> bytes:
    """Return the data, or exit if its checksum differs."""
    if hashlib.sha256(data).hexdigest() != sha256:
        sys.exit(f"cannot install Headworks: {name} changed after the user data was generated; generate it again")
    return data


def main(file: str, *options: str) -> int:
    """Return the exit status of boot.sh."""
    invitation = json.loads(Path(file).read_text())
    manifest = verified(fetch(invitation), invitation["manifest_sha256"], "the setup directory")
    with tempfile.TemporaryDirectory() as directory:
        for name, size, sha256 in json.loads(manifest):
            data = bytearray()
            while len(data) < size and (chunk := fetch(invitation, name, len(data))):
                data += chunk
            path = Path(directory, name)
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(verified(bytes(data), sha256, name))
        Path(directory, "boot.sh").chmod(0o755)
        command = ["sh", f"{directory}/boot.sh", "--join", "-", *options]
        return subprocess.run(command, input=f"{invitation['join_token']}\n", text=True, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
