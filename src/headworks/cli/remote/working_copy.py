"""Applies a client's working copy in the platform's existing directory, so that no path changes and nothing restarts.

The copy is validated and planned in a staging directory (`staging.py`). Its files are installed just before the
configuration is submitted, and restored if that fails. Files that no client has sent are left alone.
"""

from __future__ import annotations

import hashlib
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from headworks.cli.commands.configuration import applied
from headworks.cli.context import CliContext
from headworks.cli.remote import origins
from headworks.cli.remote.caller import RemoteCaller
from headworks.cli.remote.file_swap import FileSwap
from headworks.cli.remote.origins import UploadOrigin, version_of
from headworks.cli.remote.staging import link_surroundings, load_staged
from headworks.client import find_home
from headworks.client.changes import record_change
from headworks.client.grant import as_platform
from headworks.config import Checks, Loaded, Plan, load, plan
from headworks.config.reading.applied_from import applied_from
from headworks.config.reading.confinement import confined
from headworks.config.reading.layers import MAIN
from headworks.config.reading.platform_name import name_of_platform
from headworks.config.recipes.recipe import SHIPPED
from headworks.errors import Conflict, Error, Refused
from headworks.home import Layout
from headworks.host.accounts import login_name

SUBJECT = "the configuration"
CA_DIRECTORIES = ("/etc/ssl/certs", "/usr/share/ca-certificates", "/usr/local/share/ca-certificates")
RECORDED_NAMES_MAX = 20


def receive_config(cli: CliContext, caller: RemoteCaller, command: str, values: dict[str, Any]) -> None:
    """Fetch the working copy, and point the command at it."""
    cli.may_start = command == "up"
    has_home = cli.home_given or os.environ.get("HEADWORKS_HOME") or find_home.known_homes()
    home = cli.home.absolute() if has_home else None
    if (
        command == "up"
        and home
        and (home / Layout.RUNTIME).exists()
        and not (values["path"] or values["more"] or cli.move)
    ):
        return  # starts the applied configuration
    tree = caller.scratch / "files" / "source.d"
    upload = caller.fetch_tree("config", [values["path"], *values["more"]], tree)
    if not upload["layers"] or not set(upload["layers"]).issubset(upload["names"]):
        raise Refused("cannot find the configuration in the working copy")
    os.chdir(tree)
    home = home or find_home.home_of(name_of_platform(upload["layers"]))
    os.environ["HEADWORKS_HOME"] = cli.home_given = str(home)
    cli.working_copy = copy = UploadedConfig(cli, caller, tree, upload)
    copy.typed = (values["path"], values["more"])
    values.update(path=upload["layers"][0], more=tuple(upload["layers"][1:]))
    try:
        if command != "validate":
            copy.check()
    except Conflict as conflict:
        if command != "plan":
            raise
        cli.message(f"warning: {conflict.message.partition(': ')[2]}, so `hw apply` would fail", "yellow")


class UploadedConfig:
    """`steps` maps the names of changed files to create, change or remove. `typed` is the client's PATH and `-f`."""

    def __init__(self, cli: CliContext, caller: RemoteCaller, tree: Path, upload: dict[str, Any]) -> None:
        self._cli = cli
        self._caller = caller
        self.author = caller.name
        self._upload = upload
        self._home = cli.home.absolute()
        self._applied = applied_from(self._home)
        self._root = Path(self._applied.folder or self._home / Layout.REMOTE_CONFIG)
        if cli.move and not self._is_writable():
            self._root = self._home / Layout.REMOTE_CONFIG
        self._last = self._read_origin()
        if odd := [name for name in upload["names"] if not name.isprintable()]:
            raise Refused(f"cannot use the file {odd[0]!r}: its name is not printable", hint="rename it")
        self._versions = {name: version_of(tree / name) for name in upload["names"]}
        self._directories = [os.path.relpath(path, tree) for path, _, _ in os.walk(tree)]
        self._live = {name: self._live_version(name) for name in sorted({*self._versions, *self._last.files})}
        self.steps = {name: step for name in self._live if (step := self._step(name))}
        self.typed: tuple[str | None, tuple[str, ...]] = (None, ())
        self._stage = caller.scratch / os.urandom(8).hex()
        self._staged_root = self._stage / self._root.relative_to("/")
        self._build_stage(tree)

    def _read_origin(self) -> UploadOrigin:
        return origins.read_origins(self._home, MAIN).get(str(self._root), UploadOrigin())

    def _is_writable(self) -> bool:
        return os.access(next(path for path in (self._root, *self._root.parents) if path.exists()), os.W_OK)

    def _live_version(self, name: str) -> str:
        """A planner must not be able to test guesses of a private file."""
        path = self._root / name
        is_foreign = self._caller.role != "admin" and name not in self._last.files
        return "private" if is_foreign and path.is_file() and not path.stat().st_mode & 0o004 else version_of(path)

    def _step(self, name: str) -> str:
        live, sent, last = self._live[name], self._versions.get(name, ""), self._last.files.get(name, "")
        if live == sent:
            return ""
        if not live:
            return "create"
        if live != last and sent in (last, "") and str(self._root / name) not in self._applied.files:
            self._cli.message(f"keeping {name}, which was modified on the server", "yellow")
            return ""
        if live == "other" or name in self._directories:
            hint = f"remove {self._root / name} on the server"
            raise Refused(f"cannot update {name}: it changes between a file and a directory", hint=hint)
        return "change" if sent else "remove"

    def _build_stage(self, tree: Path) -> None:
        self._caller.scratch.chmod(0o711)  # validation checks that the users of units can reach their files
        self._staged_root.parent.mkdir(parents=True, exist_ok=True)
        tree.rename(self._staged_root)
        for name in self._versions.keys() & self._upload["private"]:
            if not (path := self._staged_root / name).is_symlink():
                path.chmod(path.stat().st_mode & 0o700)
        for name in self._names("remove"):  # a link to its directory would still show it
            (self._staged_root / name).parent.mkdir(parents=True, exist_ok=True)
        link_surroundings(self._stage, {self._root / name for name in self._names("remove")})
        os.chdir(self._staged_root)

    def _names(self, *steps: str) -> list[str]:
        return [name for name, step in self.steps.items() if step in steps]

    def check(self) -> None:
        """Raise Refused if the files cannot be installed, and Conflict if the checkout is stale."""
        if self.steps and not self._is_writable():
            alternative = self._home / Layout.REMOTE_CONFIG
            hint = f"make it writable, or use --move to switch to {alternative}, which restarts the units"
            raise Refused(f"cannot update {self._root}: {login_name()} may not write to it", hint=hint)
        if not self._cli.overwrite:
            visible = (name for name in self.steps if self._caller.role == "admin" or name in self._last.files)
            replaced = {name: self._live[name] for name in visible}
            origins.check_up_to_date(self._caller, SUBJECT, self._upload["checkout"], self._last, replaced)

    def load(self) -> Loaded:
        """Validate the copy. Raises ConfigError."""
        readable = (self._stage, SHIPPED, self._home / Layout.RECIPES, *CA_DIRECTORIES)
        with nullcontext() if self._caller.role == "admin" else confined(*readable):
            loaded = load_staged(self._stage, self._root, self._home, self._upload["layers"])
        for file in loaded.files:
            if not Path(file).resolve().is_relative_to(self._stage):
                self._cli.message(f"using the server's {file}, which is not in the working copy", "yellow")
        return loaded

    def with_token(self, planned: Plan) -> Plan:
        """Extend the plan's token to the files."""
        content = repr((planned.token, sorted(self._versions.items()), sorted(self._last.files.items())))
        return replace(planned, token=hashlib.sha256(content.encode()).hexdigest()[: len(planned.token)])

    @contextmanager
    def installed(self) -> Iterator[Loaded]:
        """Install the files and load them. They stay only if this block applies their configuration."""
        with _signals_deferred(), origins.changing(self._home, MAIN, SUBJECT):
            is_modified = any(self._live_version(name) != self._live[name] for name in self.steps)
            if is_modified or self._read_origin() != self._last:
                raise Conflict(f"cannot change {SUBJECT}: it has just been changed", hint="run `hw plan` again")
            swap = FileSwap(self._staged_root, self._root)
            loaded = None
            try:
                self._root.mkdir(parents=True, exist_ok=True)
                swap.install(self._directories, self._names("create", "change"), self._names("remove"))
                os.chdir(self._root)
                os.environ["PWD"] = str(self._root)
                loaded = load(self._upload["layers"], checks=Checks.here(self._home))
                yield loaded
            finally:
                is_applied = loaded is not None and self._is_applied(loaded)
                swap.finish(keep=is_applied)
                if is_applied:
                    self._record()
                else:
                    self.steps = {}

    def _is_applied(self, loaded: Loaded) -> bool:
        """A request can take effect although its response is lost."""
        if self._applied.digest != applied_from(self._home).digest == loaded.spec.digest:
            return True
        with suppress(Error), as_platform():
            return not plan(applied(self._cli.client()), loaded.spec).changed
        return False

    def _record(self) -> None:
        origin = origins.next_origin(self._last, self._caller.name, self._upload, self._versions)
        origins.write_origin(self._home, MAIN, str(self._root), origin)
        if self.steps:
            action = "overwrite files" if self._cli.overwrite else "update files"
            record_change(self._home, action, list(self.steps)[:RECORDED_NAMES_MAX], git=self._upload["git"])


@contextmanager
def _signals_deferred() -> Iterator[None]:
    """With handlers rather than a mask, which a new boot process would inherit."""
    received: list[int] = []
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
    previous = {number: signal.signal(number, lambda caught, _: received.append(caught)) for number in numbers}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])
