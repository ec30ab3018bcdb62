"""Applies a client's working copy in the platform's existing directory, so that no path changes and nothing restarts.

The copy is validated and planned in a staging directory (`staging.py`). Its files are installed just before the
configuration is submitted, and restored if that fails. Data (`live_data.py`) and files that no client has sent are left
alone. `host/replaced_files.py` keeps the previous versions of the others.
"""

# ruff: noqa: TID251 (runs on the server)

import hashlib
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from headworks.cli.commands.configuration import applied, spec_in
from headworks.cli.context import CliContext
from headworks.cli.plan_obstacles import reason_of
from headworks.cli.remote import origins, relocation
from headworks.cli.remote.caller import RemoteCaller
from headworks.cli.remote.file_swap import FileSwap
from headworks.cli.remote.live_data import LiveData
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
from headworks.core.config_history import rolled_back
from headworks.core.releases.deployed_apps import from_files
from headworks.errors import Conflict, Denied, Error, Refused
from headworks.home import Layout
from headworks.host.accounts import login_name
from headworks.host.replaced_files import ReplacedFiles
from headworks.model.specs import PlatformSpec
from headworks.operations.backup.writing import stored_state

SUBJECT = "the configuration"
CA_DIRECTORIES = ("/etc/ssl/certs", "/usr/share/ca-certificates", "/usr/local/share/ca-certificates")
RECORDED_NAMES_MAX = 20


def receive_config(cli: CliContext, caller: RemoteCaller, command: str, values: dict[str, Any]) -> None:
    """Fetch the working copy, and point the command at it."""
    cli.may_start = command == "up"
    has_home = cli.home_given or os.environ.get("HEADWORKS_HOME") or find_home.known_homes()
    if not has_home and find_home.SERVICE.is_dir() and not os.access(find_home.SERVICE, os.X_OK):
        hint = "use the address 'ssh://HOST?hw=sudo hw', or start a separate platform with ssh://HOST/PLATFORM"
        raise Denied("cannot use the server's platform: it belongs to another user", hint=hint)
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
    cli.working_copy = copy = UploadedConfig(cli, caller, tree, upload, command)
    copy.typed = (values["path"], values["more"])
    values.update(path=upload["layers"][0], more=tuple(upload["layers"][1:]))
    copy.may_reapply = cli.overwrite or bool(values.get("again"))
    if "again" in values:
        values["again"] = copy.may_reapply
    if command != "validate":
        copy.check()


class UploadedConfig:
    """`steps` maps the names of changed files to create, change or remove. `typed` is the client's PATH and `-f`.

    `at_risk` are the replaced files whose content no working copy has sent. `obstacle` is the conflict of a plan.
    """

    def __init__(self, cli: CliContext, caller: RemoteCaller, tree: Path, upload: dict[str, Any], command: str) -> None:
        self._cli = cli
        self._caller = caller
        self._command = command
        self.author = caller.name
        self.obstacle: Error | None = None
        self.may_reapply = False
        self._upload = upload
        self._home = cli.home.absolute()
        self._applied = applied_from(self._home)
        self._current, self._rolled_back = self._current_config()
        self._units = list(self._current.units.values()) if self._current else []
        self._is_placeholder = not self._units and relocation.is_placeholder(self._applied)
        self._root = self._old_root = Path(self._applied.folder or self._home / Layout.REMOTE_CONFIG)
        if (cli.move or self._is_placeholder) and not relocation.is_writable(self._root):
            self._root = self._home / Layout.REMOTE_CONFIG
        self._data = LiveData(self._home, self._root, self._units)
        self._replaced = ReplacedFiles(self._home, self._root)
        self._last = self._read_origin()
        if odd := [name for name in upload["names"] if not name.isprintable()]:
            raise Refused(f"cannot use the file {odd[0]!r}: its name is not printable", hint="rename it")
        self._versions = {name: version_of(tree / name) for name in upload["names"]}
        self._live = {name: self._live_version(name) for name in sorted({*self._versions, *self._last.files})}
        absent = sorted(self._last.files.keys() - self._versions.keys())
        self._omitted = set(caller.ask("omitted", names=absent)["names"] if absent else ())
        self.steps = {name: step for name in self._live if (step := self._step(name, tree))}
        self.at_risk = [name for name in self._names("change") if self._is_unsent(name)]
        self._superseded = self._relocate(tree) if self._root != self._old_root else {}
        self._directories = [os.path.relpath(path, tree) for path, _, _ in os.walk(tree)]
        self.typed: tuple[str | None, tuple[str, ...]] = (None, ())
        self._stage = caller.scratch / os.urandom(8).hex()
        self._staged_root = self._stage / self._root.relative_to("/")
        self._build_stage(tree)

    def _current_config(self) -> tuple[PlatformSpec | None, list[str]]:
        """The applied configuration and the digests of those that were rolled back, even if the platform is down."""
        if not (self._home / Layout.STORE_FOLDER).exists():
            return None, []
        if find_home.is_running(self._home):
            with as_platform():
                response = self._cli.client().config()
            return spec_in(response), list(response.get("rolled_back", ()))
        with suppress(Error, OSError):  # `hw up` repairs or reports a damaged store
            state = stored_state(self._home)
            return from_files(state), list(rolled_back(state))
        return None, []

    def _read_origin(self) -> UploadOrigin:
        origin = origins.read_origins(self._home, MAIN).get(str(self._root), UploadOrigin())
        removed = self._replaced.removed_versions()
        restored = {name: version for name, version in removed.items() if version_of(self._root / name) == version}
        return replace(origin, files=restored | origin.files)

    def _relocate(self, tree: Path) -> dict[str, str]:
        """Add the files that only the old directory has, and return its versions of those that differ."""
        old = self._old_root
        self._cli.message(f"this change moves the configuration from {old} to {self._root}", "yellow")
        if self._is_placeholder or self._caller.role != "admin":
            return {}
        superseded = {}
        for name in relocation.movable_files(old, self._root, self._units):
            if os.path.lexists(tree / name):
                if (version := version_of(old / name)) != self._versions.get(name):
                    superseded[name] = version
            elif not os.path.lexists(self._root / name):
                relocation.copy_file(old, name, tree)
                self._live[name] = ""
                self.steps[name] = "create"
        return superseded

    def _live_version(self, name: str) -> str:
        """A planner must not be able to test guesses of a private file."""
        path = self._root / name
        is_foreign = self._caller.role != "admin" and name not in self._last.files
        return "private" if is_foreign and path.is_file() and not path.stat().st_mode & 0o004 else version_of(path)

    def _is_config(self, name: str) -> bool:
        return str(self._root / name) in self._applied.files

    def _is_unsent(self, name: str) -> bool:
        return self._live[name] != self._last.files.get(name) and not self._is_config(name)

    def _reason_to_keep(self, name: str) -> str:
        live, sent, last = self._live[name], self._versions.get(name, ""), self._last.files.get(name, "")
        if name in self._omitted:
            return "your checkout omits it"
        if self._is_config(name):
            return ""
        if self._data.includes(name, is_ours=live == last and name not in self._last.adopted):
            return "it is live data; remove it from Git and list it in .gitignore" if sent else "it is live data"
        if live and live != last and sent in (last, ""):
            return "it was modified on the server"
        if not sent and name in self._last.adopted:
            return "it was on the server before it was first sent"
        return ""

    def _step(self, name: str, tree: Path) -> str:
        live, sent = self._live[name], self._versions.get(name, "")
        if live == sent:
            return ""
        if reason := self._reason_to_keep(name):
            self._cli.message(f"{'keeping' if live else 'skipping'} {name}, because {reason}", "yellow")
            return ""
        if not live:
            return "create"
        if live == "other" or (not sent and (tree / name).is_dir()):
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
        if self.steps and not relocation.is_writable(self._root):
            alternative = self._home / Layout.REMOTE_CONFIG
            hint = f"use --move to switch to {alternative}, which restarts the units"
            hint = "change its owner on the server" if self._root == alternative else hint
            raise Refused(f"cannot update {self._root}: {login_name()} may not write to it", hint=hint)
        if self._cli.overwrite:
            return
        visible = (name for name in self.steps if self._caller.role == "admin" or name in self._last.files)
        replaced = {name: self._live[name] for name in visible} | self._superseded
        if self._is_placeholder:
            replaced = {name: version for name, version in replaced.items() if not self._is_config(name)}
        try:
            origins.check_up_to_date(self._caller, SUBJECT, self._upload["checkout"], self._last, replaced)
        except Conflict as conflict:
            self._report(conflict)
        else:
            self.at_risk = [name for name in self.at_risk if name not in replaced]  # Git has those versions

    def _report(self, conflict: Conflict) -> None:
        if self._command in ("apply", "up"):
            raise conflict
        self.obstacle = conflict
        if self._command != "plan" and not self._cli.is_person:
            self._cli.message(f"warning: {reason_of(conflict)}", "yellow")

    def _check_spec(self, spec: PlatformSpec) -> None:
        if self._is_placeholder and spec.name != (name := find_home.shown_name(self._home)):
            hint = f"set `platform: {name}` in {self._upload['layers'][0]}"
            raise Refused(f"cannot apply the platform {spec.name}: this server's platform is named {name}", hint=hint)
        if self.may_reapply:
            return
        if spec.digest in self._rolled_back:
            self._report(origins.rolled_back_conflict(SUBJECT, MAIN))
        elif self._applied.digest in self._rolled_back and self._current and spec.digest != self._current.digest:
            self._cli.message(origins.ROLLBACK_WARNING, "yellow")

    def load(self) -> Loaded:
        """Validate the copy. Raises ConfigError."""
        readable = (self._stage, SHIPPED, self._home / Layout.RECIPES, *CA_DIRECTORIES)
        with nullcontext() if self._caller.role == "admin" else confined(*readable):
            loaded = load_staged(self._stage, self._root, self._home, self._upload["layers"])
        for file in loaded.files:
            if not Path(file).resolve().is_relative_to(self._stage):
                self._cli.message(f"using the server's {file}, which is not in the working copy", "yellow")
        self._check_spec(loaded.spec)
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
            archive = self._replaced.save(self._names("change", "remove"))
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
                if loaded is not None and is_applied:
                    self._record(loaded.spec.digest, archive)
                else:
                    self.steps = {}
                    if archive is not None:
                        archive.unlink()

    def _is_applied(self, loaded: Loaded) -> bool:
        """A request can take effect although its response is lost."""
        digest = applied_from(self._home).digest
        has_changed = digest != self._applied.digest
        if has_changed and digest == loaded.spec.digest:
            return True
        with suppress(Error), as_platform():
            return not plan(applied(self._cli.client()), loaded.spec).changed
        return False

    def _record(self, digest: str, archive: Path | None) -> None:
        origin = origins.next_origin(self._last, self._caller.name, self._upload, self._versions)
        created = {*(self._last.files.keys() - self._last.adopted), *self._names("create")}
        origin = replace(origin, adopted=frozenset(self._versions.keys() - created))
        origins.write_origin(self._home, MAIN, str(self._root), origin)
        configs = {self._current.digest: self._last.files} if self._current else {}
        removed = {name: self._live[name] for name in self._names("remove") if not self._is_config(name)}
        self._replaced.record(configs | {digest: self._versions}, archive, removed)
        if archive is not None:
            self._cli.message(f"saved the previous files on the server in {archive}", "dim")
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
