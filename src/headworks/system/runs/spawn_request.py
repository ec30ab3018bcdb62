"""Builds boot's spawn request from a unit's spec and the current facts.

Predictable errors are detected here: a missing program, directory, user, variable or secret. `hw why` can then show a
message and a hint instead of an exit status. The same run always yields the same request, so a start can be repeated
safely.

Next: `headworks/config/run_environment.py` (the environment of a run), `effects.py` (the caller).
"""

import hashlib
import hmac
import os
import secrets
import sys
import time
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from headworks.config.building.host_checks import closed_to
from headworks.config.cluster_connection import connection_of
from headworks.config.reading.private_values import private_values
from headworks.config.run_environment import Account, Launch, RunFacts, expand_unit, user_path
from headworks.config.secret_history import secret_history
from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.local_users import ALLOW_VARIABLE
from headworks.home import Layout
from headworks.host import secret_fingerprints
from headworks.host.containers.podman import Podman
from headworks.host.output.files import directory_of
from headworks.host.unit_python import prepare
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Run
from headworks.names import instance_of, run_number
from headworks.native import IS_WINDOWS
from headworks.native.accounts import account_named, account_of, real_uid
from headworks.native.programs import SYSTEM_PATH, has_directory
from headworks.nodes import topic_location
from headworks.nodes.topic_location import TopicLocation, uses_shared
from headworks.streams.address import bootstrap_of
from headworks.streams.kafka.connection import ClusterConnection
from headworks.system.boot.stop_settings import stop_settings
from headworks.system.runs.log_file import copying_prefix
lazy from headworks.host import terminal_relay

SECRET_BYTES = 32
MACHINE_PYTHON = "/usr/bin/python3"
PRIVATE_UMASK = 0o077
ACCOUNT_TTL_S = 10.0  # how long this process's account is cached


class SpawnRequest(Struct, kw_only=True):
    """The boot process's `spawn` request; see docs/contributors/formats/boot-wire.md."""

    run: str
    dir: str
    argv: list[str]
    cwd: str
    env: dict[str, str]
    stdin: str
    stdout: str = ""
    stderr: str = ""
    user: str | None
    group: str | None
    umask: int | None
    limits: dict[str, tuple[int, int]]
    nice: int | None
    cpus: tuple[int, ...]
    cgroup: str = ""
    listeners: list[str] = []
    notify: bool = True
    ready_fd: int | None
    watchdog_s: float | None
    stop: dict[str, Any]
    kind: str
    rerun_safe: bool
    lease_until: float | None = None

    def __repr__(self) -> str:
        """Omit the arguments and the environment, which may hold secrets."""
        return f"SpawnRequest({self.run!r})"


class Installation(Struct, frozen=True):
    """The platform facts that are the same for every start: directories, sockets and the secret."""

    home: str
    secret: bytes  # run tokens are derived from it
    interpreter_dir: str = os.path.dirname(sys.executable)
    path: str = SYSTEM_PATH
    modules_dir: str = ""
    has_current_python: bool = False  # a user's environment keeps its own Headworks after a self-update

    def __repr__(self) -> str:
        """Omit the secret."""
        return f"Installation({self.home!r})"

    @property
    def socket(self) -> str:
        """The API socket for users and units."""
        return f"{self.home}/{Layout.SYSTEM_SOCKET}"

    @property
    def open_socket(self) -> str:
        """The socket for units with `user:` or `image:`. It accepts only requests with a token."""
        return f"{self.home}/{Layout.CHANNEL_SOCKET}"

    def directory_of(self, run: str) -> Path:
        """Return the directory of a run's instance."""
        return directory_of(_path(self.home), instance_of(run))

    def interpreter_dir_for(self, user: str | None) -> str:
        """Return a directory whose `python` this user can execute: that of Headworks if the home is inaccessible."""
        python_directory = os.path.dirname(sys.executable)
        if not user or self.interpreter_dir == python_directory:
            return self.interpreter_dir
        return (
            python_directory
            if closed_to(user, self.interpreter_dir) and not closed_to(user, python_directory)
            else self.interpreter_dir
        )

    def token(self, run: str) -> str:
        """The token that identifies a run. It is derived from the run's name, so it is not stored."""
        return hmac.new(self.secret, run.encode(), hashlib.sha256).hexdigest()[:40]


_path = lru_cache(maxsize=16)(Path)  # constructing a Path costs more than a system call


def installation_of(home: Path) -> Installation:
    """Describe this system process's installation. PATH comes from the user who started the platform."""
    directories = prepare(home)
    own_directories = (os.path.dirname(sys.executable), directories.first, directories.last) if directories.last else ()
    path = user_path(os.environ.get("PATH", ""), *own_directories)
    secret = _secret(home / Layout.SYSTEM_SECRET)
    return Installation(
        str(home),
        secret,
        directories.first,
        os.pathsep.join(filter(None, (path, directories.last))),
        directories.modules,
        has_current_python=bool(directories.last) or directories.first == os.path.dirname(sys.executable),
    )


def _secret(path: Path) -> bytes:
    """Load the home's secret, creating it if necessary."""
    with suppress(FileNotFoundError):
        data = path.read_bytes()
        if len(data) == SECRET_BYTES:
            return data
    data = secrets.token_bytes(SECRET_BYTES)
    files.replace(path, data, durable=True)
    return data


def expand(
    installation: Installation, platform: PlatformSpec, spec: UnitSpec, run: str, live_run: Run | None = None
) -> Launch:
    """Expand a unit's variables for one run. Raises Refused, with a hint.

    The scheduled time and arguments of `live_run` apply only to tasks: a service that restarts days later no longer
    belongs to its original schedule.
    """
    location = topic_location.read_cached(installation.home) if spec.streams.startswith("embedded") else TopicLocation()
    shared, moves = location.shared_address if spec.uses_topics else "", uses_shared(spec)
    engine = location.engine(spec.streams, shared=moves) if spec.uses_topics else spec.streams
    shared_cluster = _cluster(installation.home, location.kafka_url, run) if shared else None
    shared = shared_cluster.bootstrap if shared_cluster else shared
    own_dir = "" if installation.has_current_python else os.path.dirname(sys.executable)
    is_built_in = own_dir and _is_from_shipped_recipe(platform, spec)
    facts = RunFacts(
        home=installation.home,
        run=run,
        now=time.time(),
        nominal_at=live_run.nominal_at if live_run is not None and spec.kind == "task" else None,
        arguments=live_run.arguments if live_run is not None and spec.kind == "task" else (),
        port=live_run.route.port if live_run is not None and live_run.route is not None else 0,
        platform=platform.name,
        root_dir=platform.root,
        bootstrap=shared if shared and moves else _bootstrap(installation.home, engine) if spec.uses_topics else "",
        shared_topics=(shared, "" if moves else location.here) if shared else None,  # one position on all nodes
        cluster=_cluster(installation.home, engine, run),
        shared_cluster=shared_cluster,
        socket=installation.open_socket if spec.user or spec.container else installation.socket,
        token=installation.token(run),
        interpreter_dir=own_dir if is_built_in else installation.interpreter_dir_for(spec.user),
        path=installation.path,
        modules_dir=installation.modules_dir,
        stage_dir=own_dir,
        account=_account(spec, run),
    )
    launch = expand_unit(spec, facts)
    if (service := platform.service_of(spec)) and service.user and service.user != spec.user:
        launch.env.setdefault(ALLOW_VARIABLE, service.user)  # a companion, such as an exporter, admits its service
    if spec.container is not None and launch.stop_command:
        return replace(launch, stop_command=Podman(installation.home).exec_command(run, launch.stop_command))
    return launch


@lru_cache(maxsize=16)
def _bootstrap(home: str, engine: str) -> str:
    """Cached, because the address never changes and a thousand runs may start at once."""
    return bootstrap_of(home, engine)


def _cluster(home: str, engine: str, run: str) -> ClusterConnection | None:
    try:
        return connection_of(home, engine)
    except Refused as error:
        raise Refused(f"cannot start {run}: {error.message}", hint=error.hint) from None


def check(launch: Launch, run: str) -> None:
    """Raise Refused for errors that would otherwise surface only in the child."""
    if not os.path.isdir(launch.directory):
        raise Refused(
            f"cannot start {run}: directory {launch.directory} does not exist",
            hint="create it, or correct `directory:`",
        )
    if not launch.executable:
        program = "podman" if launch.container else launch.argv[0]
        remedy = "name the interpreter of a script" if IS_WINDOWS else "make the file executable with chmod +x"
        hint = f"check the path and {remedy}" if has_directory(program) else f"PATH is {launch.env['PATH']}"
        raise Refused(f"cannot start {run}: program `{program}` not found", hint=hint)


def _is_from_shipped_recipe(platform: PlatformSpec, spec: UnitSpec) -> bool:
    """Such a unit needs this version of Headworks, while a user's unit keeps the environment of its project."""
    service = platform.service_of(spec)
    return service is not None and service.provides is not None and "/" not in service.provides.recipe


def note_private(installation: Installation, spec: UnitSpec, launch: Launch) -> None:
    """Record the run's secrets for redaction, and fingerprints of all its variables for `hw bundle`."""
    run = launch.env["HEADWORKS_RUN"]
    try:
        secret_history(installation.home).record(instance_of(run), launch.secrets)
    except OSError as error:
        message = f"cannot start {run}: writing {Layout.SECRET_HISTORY} failed ({error.strerror})"
        raise Unavailable(message, hint="check for a full disk") from error
    values = (*launch.secrets, *launch.env_file_values, *private_values(spec.env))
    fingerprints = secret_fingerprints.fingerprints(installation.secret, values)
    secret_fingerprints.record(installation.directory_of(run), run_number(run), fingerprints)


def initial_request(installation: Installation, spec: UnitSpec, launch: Launch, rank: int) -> SpawnRequest:
    """Build the part of the request that follows from the configuration. Run hooks add the rest."""
    run = launch.env["HEADWORKS_RUN"]
    argv = [*_tty_prefix(spec.user), *launch.argv] if spec.tty else list(launch.argv)
    return SpawnRequest(
        run=run,
        dir=str(installation.directory_of(run)),
        argv=[*copying_prefix(launch.log_file, spec.stderr, _file_umask(spec)), *argv] if launch.log_file else argv,
        cwd=launch.directory,
        env=dict(launch.env),
        stdin=spec.stdin,
        user=spec.user,
        group=spec.group,
        umask=_umask(spec),
        limits=dict(spec.limits),
        nice=spec.nice,
        cpus=spec.cpus,
        ready_fd=spec.ready.fd if spec.ready.kind == "fd" else None,
        watchdog_s=spec.watchdog_s,
        stop=stop_settings(spec, rank) | ({"command": list(launch.stop_command)} if launch.stop_command else {}),
        kind=spec.kind,
        rerun_safe=spec.rerun_safe,
    )


def _file_umask(spec: UnitSpec) -> int:
    """The files that Headworks writes for a unit are private, unless it has a `umask`."""
    return PRIVATE_UMASK if spec.umask is None else spec.umask


def _umask(spec: UnitSpec) -> int | None:
    """A stage's umask covers every connector, and its worker inherits it. Other programs keep that of the platform."""
    return _file_umask(spec) if spec.stage is not None and not IS_WINDOWS else spec.umask


def _tty_prefix(user: str | None) -> list[str]:
    """Return the command prefix for a unit with `tty: true`.

    A user who cannot read the installation gets the system's Python, with the relay's source passed inline.
    """
    python, code = os.path.realpath(sys.executable), [terminal_relay.__file__]
    if user and closed_to(user, os.path.dirname(python)):
        python = MACHINE_PYTHON
    if user and closed_to(user, os.path.dirname(code[0])):
        code = ["-c", Path(code[0]).read_text()]
    return [python, "-I", "-S", "-X", "utf8", *code]


def listener_name(spec: UnitSpec, name: str) -> str:
    """Return a socket's name in boot, which is unique across units. Instances of a unit share their sockets."""
    return f"{spec.full_name}/{name}"


def _account(spec: UnitSpec, run: str) -> Account:
    if not spec.user:
        return _own_account(real_uid(), int(time.monotonic() / ACCOUNT_TTL_S))
    try:
        entry = account_named(spec.user)
    except KeyError:
        raise Refused(
            f"cannot start {run}: user `{spec.user}` does not exist", hint="create the user, or correct `user:`"
        ) from None
    return Account(entry.pw_name, entry.pw_dir)


@lru_cache(maxsize=1)
def _own_account(uid: int, _period: int) -> Account:
    """Look up the account, cached per `_period` so that concurrent starts share one lookup."""
    try:
        entry = account_of(uid)
    except KeyError:
        return Account(str(uid), "/")
    return Account(entry.pw_name, entry.pw_dir)
