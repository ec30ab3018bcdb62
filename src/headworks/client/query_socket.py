"""The socket of the resident query process (`cli/resident/`), on which the console listens.

Its name is a digest of what a caller must have in common with the console: the code, the account, and the view of files
and network. Any other caller finds no socket, and runs its command itself.
"""

import os
import sys
from hashlib import sha256
from pathlib import Path

import headworks
from headworks.home import Layout

PATTERN = "queries-*.sock"


def query_socket(home: Path) -> Path:
    """The path for the calling process. Needs Linux, and raises OSError without /proc."""
    code = headworks.__version__, os.path.realpath(headworks.__file__), sys.version
    account = os.geteuid(), os.getegid(), sorted({os.getegid(), *os.getgroups()})  # noqa: TID251 (needs Linux)
    namespaces = [os.readlink(f"/proc/self/ns/{name}") for name in ("mnt", "net", "user")]
    digest = sha256(repr((code, account, namespaces)).encode()).hexdigest()[:12]
    return home / Layout.CONSOLE_FOLDER / PATTERN.replace("*", digest)
