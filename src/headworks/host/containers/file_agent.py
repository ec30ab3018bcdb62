"""A program that handles files inside podman's user namespace, where it has access to all subordinate IDs.

serve                                       answers the requests of `owned_files.OwnedFiles` on stdin
restore DIRECTORY                           applies and deletes the list of owners that a backup has left there
seed DIRECTORY PATH keep|own COMMAND…       fills a new volume from PATH in the image that COMMAND mounts
"""

import json
import os
import shutil
import socket
import subprocess
import sys
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path

from headworks.foundation import files

OWNERS = ".headworks-owners"  # JSON: the container's UID and GID by relative path


def serve() -> None:
    """Call functions until the connection closes. The result of `os.open` is passed as a descriptor."""
    channel, connection = socket.socket(fileno=os.dup(0)), Connection(0)
    with suppress(EOFError):
        while True:
            function, arguments = connection.recv()
            try:
                result = function(*arguments)
            except OSError as error:
                result = error
            connection.send(result)
            if function is os.open and isinstance(result, int):
                socket.send_fds(channel, [b"."], [result])
                os.close(result)


def restore(directory: Path) -> None:
    """A container can write this list, so it must not reach anything outside the directory."""
    directory = directory.resolve()
    with suppress(FileNotFoundError):  # another container that shares the directory has finished first
        owners = json.loads((directory / OWNERS).read_bytes())
        top = owners.pop(".", (-1, -1))
        for name, (uid, gid) in owners.items():
            path = Path(os.path.normpath(directory / name))
            if path.parent.resolve().is_relative_to(directory) and os.path.lexists(path):
                os.lchown(path, uid, gid)
        files.sync_file_system(directory)
        files.remove_durably(directory / OWNERS)
        os.chown(directory, *top)  # last, because it may hide the list from the platform's user


def seed(directory: Path, path: str, owners: str, mount: list[str]) -> None:
    """Copy the image's files atomically. `own` gives them to the platform's user."""
    root, staged = Path(subprocess.check_output(mount, text=True).strip()), Path(f"{directory}.new")
    shutil.rmtree(staged, ignore_errors=True)
    staged.mkdir(mode=0o755)
    try:
        if (source := (root / path.lstrip("/")).resolve()).is_relative_to(root) and source.is_dir():
            subprocess.run(["cp", "-a", "-T", source, staged], check=True)
    finally:
        subprocess.run([*mount[:-2], "unmount", mount[-1]], stdout=subprocess.DEVNULL, check=False)
    if owners == "own":
        subprocess.run(["chown", "--recursive", "--no-dereference", "0:0", staged], check=True)
    files.sync_file_system(staged)
    staged.rename(directory)
    files.sync(directory.parent)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["serve"]:
            serve()
        case ["restore", directory]:
            restore(Path(directory))
        case ["seed", directory, path, owners, *mount]:
            seed(Path(directory), path, owners, mount)
