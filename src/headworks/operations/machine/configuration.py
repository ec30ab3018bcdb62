"""Compares this machine with a pyinfra deploy file, and applies the file. Used by `hw machine`.

Even a dry run executes the file, and pyinfra also loads its settings, `group_data/` and modules from its directory. So
root runs it only if no other user can modify anything there. Nothing is read from a platform's home.
"""

import json
import os
import re
import shutil
import stat
import subprocess
import sys
from collections.abc import Sequence
from importlib.util import find_spec
from itertools import islice
from pathlib import Path

from headworks.errors import Denied, Error, NotFound, Refused
from headworks.native.accounts import Account, effective_uid

FILES_MAX = 10_000
_PLAN = re.compile(r'\{\s*"plan":')  # the deploy file may also print to stdout
_FILE_FACT = re.compile(r"Loaded fact files\.(\w+) \((?:.*?, )?path=(.*?)(?:, \w+=.*)?\)$", re.MULTILINE)  # from -v
_METADATA_FACTS = ("File", "Directory", "Link", "Socket")


class MachineDescription:
    """A deploy file that the caller may run. `trusted` lists the users besides root who may own its files."""

    def __init__(self, file: Path, trusted: Sequence[Account] = ()) -> None:
        self.file, self._trusted = file.resolve(), trusted
        if self.file.suffix != ".py":
            raise Refused(f"cannot use {file}: the name of a pyinfra deploy file must end in .py")
        self._check_path(file.absolute())
        self._check_directory()
        self._command = self._find_pyinfra()

    def check(self) -> tuple[int, list[str]]:
        """Return the number of operations, and the names of those that would change the machine."""
        result = self._run("--dry", "--json", "-v", capture=True)
        if result.returncode or not (match := _PLAN.search(result.stdout)):
            sys.stderr.write(result.stderr)
            raise Error(f"cannot check {self.file}: pyinfra failed", hint="see its output above")
        plan = json.JSONDecoder().raw_decode(result.stdout, match.start())[0]["plan"]
        if not plan:
            raise Refused(f"cannot check {self.file}: it defines no operations")
        for fact, path in _FILE_FACT.findall(result.stderr):
            if _is_unreadable(self.file.parent / path, needs_content=fact not in _METADATA_FACTS):
                hint = "run the check as root, or give this user read access"
                raise Denied(f"cannot check {self.file}: permission denied for {path}", hint=hint)
        return len(plan), [operation["name"] for operation in plan if operation["hosts_with_change"]]

    def apply(self) -> None:
        """Run the operations, with pyinfra's progress on stderr."""
        if self._run("--yes", capture=False).returncode:
            hint = "see its output above; earlier operations remain applied"
            raise Error(f"cannot apply {self.file}: pyinfra failed", hint=hint)

    def _run(self, *options: str, capture: bool) -> subprocess.CompletedProcess[str]:
        environment = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "VIRTUAL_ENV")}
        environment["PATH"] = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"  # for sysctl
        return subprocess.run(
            [*self._command, *options, "@local", str(self.file)],
            cwd=self.file.parent,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE if capture else sys.stderr,
            stderr=subprocess.PIPE if capture else None,
            text=True,
            errors="replace",
            check=False,
        )

    def _find_pyinfra(self) -> list[str]:
        if find_spec("pyinfra") is not None:
            return [sys.executable, "-P", "-m", "pyinfra"]
        if not (program := shutil.which("pyinfra")):
            hint = "install Headworks with the extra `machine`, or put pyinfra 3.10 or later on PATH"
            raise NotFound("cannot find pyinfra", hint=hint)
        self._check_path(Path(program).absolute())
        return [os.path.realpath(program)]

    def _check_path(self, file: Path) -> None:
        if effective_uid() == 0:
            for path in (file, file.resolve()):
                for parent in reversed(path.parents):
                    self._check_writers(parent, allow_sticky=True)
                self._check_writers(path)

    def _check_directory(self) -> None:
        if effective_uid() != 0:
            return
        directory = self.file.parent
        self._check_writers(directory)
        paths = list(islice(directory.rglob("*"), FILES_MAX + 1))
        hint = "keep the description in a directory of its own, without symbolic links"
        if len(paths) > FILES_MAX:
            raise Refused(f"cannot run {self.file} as root: {directory} has more than {FILES_MAX} files", hint=hint)
        for path in paths:
            if path.is_symlink():
                raise Denied(f"cannot run {self.file} as root: {path} is a symbolic link", hint=hint)
            self._check_writers(path)

    def _check_writers(self, path: Path, *, allow_sticky: bool = False) -> None:
        status, prefix = path.lstat(), f"cannot run {self.file} as root: {path}"
        if status.st_uid not in (0, *(user.pw_uid for user in self._trusted)):
            hint = (
                "review the files and copy them to a directory owned by root, or accept their owner with --trust USER"
            )
            raise Denied(f"{prefix} belongs to another user (UID {status.st_uid})", hint=hint)
        if stat.S_ISLNK(status.st_mode) or (allow_sticky and status.st_mode & stat.S_ISVTX):
            return
        if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            hint = "move the description to a directory of its own, or remove the permission with `chmod go-w`"
            raise Denied(f"{prefix} is writable by other users", hint=hint)


def _is_unreadable(path: Path, *, needs_content: bool) -> bool:
    """pyinfra treats an unreadable file as absent or empty, which would hide drift."""
    try:
        path.lstat()
        return needs_content and path.exists() and not os.access(path, os.R_OK)
    except OSError as error:
        return isinstance(error, PermissionError)
