"""Builds the arguments, environment and working directory of a run, with every `${…}` expanded.

The environment is the same at every start. It contains only PATH (the directory of the platform's `python`, then the
PATH that the platform was started with), HOME, USER, LANG, TZ, a PYTHONPATH for `headworks`, the unit's `env_file:` and
`env:`, and HEADWORKS_*.

Secrets are read here and passed only in the environment. The repr of `Launch` omits the environment, and `secrets`
lists the values for redaction.

The system process uses this module at every start, so it must not import pydantic or YAML.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache, partial
from pathlib import Path
from zoneinfo import ZoneInfo

import msgspec
from msgspec import Struct

from headworks.config import secret_rules
from headworks.config.env_files import DEFAULT_NAMES, read_env_files
from headworks.config.node_name import node_label, node_name
from headworks.config.node_values import embed_in_address, embed_in_sql, with_own_rows, with_rule_values
from headworks.config.reading.env_file_syntax import EnvFileError
from headworks.config.reading.private_values import possible_secrets
from headworks.config.reading.text_files import read_text
from headworks.config.reading.variables import EARLY, LATE, Embed, Reference, VariableError, expand
from headworks.config.secrets import read_password, read_secret
from headworks.errors import Refused
from headworks.home import apps_directory
from headworks.model.specs import EnvFile, Probe, Ready, UnitSpec
from headworks.model.stage.specs import STAGE_VARIABLE, StageSpec, quote_password
from headworks.model.supervision.containers import Container
from headworks.model.supervision.proxy import CONSOLE_RELAY_COMMAND
from headworks.names import number_of
from headworks.native import IS_WINDOWS
from headworks.native.programs import SYSTEM_PATH, find_program, has_directory, inherited_environment
from headworks.streams.kafka.connection import SERVERS, SHARED_PREFIX, ClusterConnection, variable

SHELLS = frozenset({"sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"})
_READS_ARGUMENTS = re.compile(
    r"\$\{?[1-9@*#]|\b(?:shift|getopts|eval|source)\b|(?:^|[\s;&|(])\.\s|\bfor\s+\w+\s*(?:;|\n|do\b)"
    r"|(?<!\$)\$\{[A-Za-z]"  # expanded before the start, to an unknown value
)
_LOOPBACK_URL = r"http://(?:127\.0\.0\.1|localhost|\[::1\])"
RELEASE_BIN_DIRS = (".venv/bin", "venv/bin", "node_modules/.bin")  # relative to a release; prepended to its units' PATH


class Account(Struct, frozen=True):
    """The user that a run belongs to."""

    name: str
    home: str


class RunFacts(Struct, frozen=True):
    """The values that are known only when a run starts."""

    home: str  # the platform's home directory
    run: str  # `app/unit.instance#n`
    now: float  # seconds since the epoch
    platform: str = ""
    root_dir: str = ""
    app_dir: str = ""  # empty: root_dir
    version_dir: str = ""  # empty: app_dir
    node: str = ""  # empty: read from the home when `${node}` is used
    socket: str = ""  # HEADWORKS_SOCKET
    bootstrap: str = ""  # HEADWORKS_BOOTSTRAP
    shared_cluster: ClusterConnection | None = None  # the connection for `shared_topics`, once they are migrated
    shared_topics: tuple[str, str] | None = None  # on a node with local topics: the shared broker, and the node's name
    cluster: ClusterConnection | None = None  # the external Kafka cluster; None for the embedded broker
    token: str = ""  # HEADWORKS_TOKEN
    interpreter_dir: str = ""  # the directory of the platform's python; first in PATH
    path: str = SYSTEM_PATH  # the rest of PATH
    modules_dir: str = ""  # makes the package `headworks` importable from any Python
    stage_dir: str = ""  # the directory of the python for stages, if `interpreter_dir` may have an older Headworks
    account: Account = Account("root", "/root")
    port: int = 0  # the private port of a run behind the proxy
    arguments: tuple[str, ...] = ()  # extra arguments from the user
    nominal_at: float | None = None  # the scheduled or requested time of the run, however late it starts

    def __repr__(self) -> str:
        """Omit the token."""
        return f"RunFacts({self.run!r})"

    @property
    def instance(self) -> str:
        """The instance number as used in directory names: `0` for a unit without `instances:`."""
        return str(number_of(self.run) or 0)


class Launch(Struct, frozen=True):
    """The expanded settings of a run. `executable` is the absolute path of argv[0], or empty if it was not found."""

    argv: tuple[str, ...]
    env: dict[str, str]
    directory: str
    executable: str
    ready: Ready
    health: Probe | None
    listen: dict[str, str]
    smoke: tuple[Probe, ...] = ()
    stop_command: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    env_file_values: tuple[str, ...] = ()  # secret or not
    container: Container | None = None
    declared_env: dict[str, str] = {}  # the part of `env` from `env_file:` and `env:`
    log_file: str = ""  # absolute

    def __repr__(self) -> str:
        """Omit the environment, which may hold secrets."""
        return f"Launch({self.executable!r})"


Finder = Callable[[str, str, str], str]  # as `find_program`


def expand_unit(spec: UnitSpec, facts: RunFacts, find: Finder | None = None) -> Launch:
    """Expand the settings of one run. Raises Refused if a secret, file or variable is missing.

    Pass a `ProgramFinder` as `find` when expanding many units at once.
    """
    expander = _Expander(spec, facts)
    from_files = expander.env_files(spec) if spec.env_file else {}
    variables = {name: expander.confidential(value) for name, value in spec.env.items()}
    env = environment(spec, facts, from_files | variables)
    if spec.stage is not None:
        env[STAGE_VARIABLE] = expander.stage(spec.stage)
    expander.has_read_secret = False
    directory = os.path.normpath(os.path.join(expander.app_dir or "/", expander.text(spec.directory)))
    argv = with_arguments(tuple(expander.text(part) for part in spec.command), facts.arguments)
    if spec.stage is not None or spec.command == CONSOLE_RELAY_COMMAND:  # another `python` may lack Headworks
        argv = (f"{facts.stage_dir or facts.interpreter_dir}/{argv[0]}", *argv[1:])
    stop_command = tuple(expander.text(part) for part in spec.stop.command)
    log_file = spec.log_file and os.path.join(expander.app_dir or "/", expander.text(spec.log_file))
    container = spec.container and expander.container(spec.container)
    program, path = ("podman", SYSTEM_PATH) if container else (argv[0], env["PATH"])
    if expander.has_read_secret:
        raise Refused(
            f"cannot start {facts.run}: a secret outside of `env:` would be visible to every user of this machine"
        )
    launch = Launch(
        argv=argv,
        env=env,
        directory=directory,
        executable=(find or find_program)(program, directory, path),
        ready=msgspec.structs.replace(spec.ready, probe=expander.probe(spec.ready.probe)),
        health=expander.probe(spec.health),
        listen={name: expander.text(address) for name, address in spec.listen.items()},
        smoke=tuple(filter(None, map(expander.probe, spec.upgrade.smoke if spec.upgrade is not None else ()))),
        stop_command=stop_command,
        container=container,
        log_file=log_file,
        declared_env=from_files | variables,
        env_file_values=tuple(possible_secrets(from_files.values())) if from_files else (),
    )
    secrets = (
        *expander.secrets,
        *secret_rules.scan_variables(variables),
        *(secret_rules.scan_env_file(from_files) if from_files else ()),
        *secret_rules.scan_command(argv),
        *secret_rules.scan_command(stop_command),
        *secret_rules.scan_probes([launch.ready.probe, launch.health, *launch.smoke]),
        *(facts.cluster.secrets if facts.cluster else ()),
        *(facts.shared_cluster.secrets if facts.shared_cluster else ()),
    )
    return msgspec.structs.replace(launch, secrets=tuple(dict.fromkeys(secrets)))


def with_arguments(argv: tuple[str, ...], arguments: tuple[str, ...]) -> tuple[str, ...]:
    """Append arguments to a command. For `sh -c SCRIPT`, pass the shell's name as `$0`, so that they start at `$1`."""
    shell = _shell_of_script(argv)
    return (*argv, *([shell] if shell else []), *arguments) if arguments else argv


def reads_arguments(argv: Sequence[str]) -> bool:
    """Whether extra arguments can affect this unexpanded command. A shell script may ignore them."""
    return not _shell_of_script(argv) or _READS_ARGUMENTS.search(argv[-1]) is not None


def _shell_of_script(argv: Sequence[str]) -> str:
    """The shell that runs the last argument as a script; empty if there is none."""
    shells = [index for index, word in enumerate(argv) if os.path.basename(word) in SHELLS]
    is_script = any(_ends_with_script(argv[index + 1 :]) for index in shells)
    return os.path.basename(argv[shells[-1]]) if is_script else ""


def _ends_with_script(words: Sequence[str]) -> bool:
    """Whether the words are shell options that include `-c`, followed by just the script."""
    index, has_script = 0, False
    while index < len(words) and words[index][:1] in ("-", "+") and len(words[index]) > 1:
        is_cluster = not words[index].startswith("--")
        has_script = has_script or (is_cluster and "c" in words[index])
        index += 2 if is_cluster and words[index].endswith(("o", "O")) else 1  # `-o pipefail`
    return has_script and index == len(words) - 1


def environment(spec: UnitSpec, facts: RunFacts, own: Mapping[str, str]) -> dict[str, str]:
    """Build the complete environment of a run. It inherits only the variables that the operating system requires.

    `own` holds the variables from `env_file:` and `env:`.
    """
    platform = {
        "HEADWORKS_HOME": facts.home,
        "HEADWORKS_APP": spec.app,
        "HEADWORKS_UNIT": spec.name,
        "HEADWORKS_INSTANCE": facts.instance,
        "HEADWORKS_RUN": facts.run,
        "HEADWORKS_SOCKET": facts.socket,
        "HEADWORKS_TOKEN": facts.token,
        "HEADWORKS_VERSION": spec.version,
    }
    if facts.bootstrap:
        platform["HEADWORKS_BOOTSTRAP"] = facts.bootstrap
        platform |= facts.cluster.environment() if facts.cluster else {variable(SERVERS): facts.bootstrap}
    if facts.shared_topics is not None:
        platform["HEADWORKS_SHARED_BOOTSTRAP"], platform["HEADWORKS_TOPICS_NODE"] = facts.shared_topics
        platform |= facts.shared_cluster.environment(SHARED_PREFIX) if facts.shared_cluster else {}
    if port := _own_port(spec, facts):
        platform["PORT"] = str(port)
    if spec.resources is not None and spec.resources.memory_bytes is not None:
        platform["HEADWORKS_MEMORY_LIMIT"] = str(spec.resources.memory_bytes)
    if spec.exclusive:
        platform["FENCE_TOKEN"] = "1"  # in a cluster, the lease supplies a higher token
    if facts.nominal_at is not None:
        platform["HEADWORKS_NOMINAL_AT"] = f"{datetime.fromtimestamp(facts.nominal_at, UTC):%Y-%m-%dT%H:%M:%SZ}"
    if facts.modules_dir:  # last, because it contains only `headworks`
        platform["PYTHONPATH"] = os.pathsep.join(filter(None, (own.get("PYTHONPATH"), facts.modules_dir)))
    env = {**_defaults(spec, facts), **own, **platform}
    env["PATH"] = search_path(os.pathsep.join(spec.program_dirs).replace("${home}", facts.home), env["PATH"])
    return env


def _own_port(spec: UnitSpec, facts: RunFacts) -> int:
    """The value of `$PORT` for the program. In a private network, the proxy's port is forwarded to it."""
    return (spec.container.port if spec.container else 0) or facts.port


def _defaults(spec: UnitSpec, facts: RunFacts) -> dict[str, str]:
    """The variables that every run has, unless the unit overrides them."""
    path = search_path(facts.interpreter_dir, facts.path)
    if spec.content:
        path = search_path(release_bin_path(release_directories(facts.home, spec)["version_dir"]), path)
    values = (path, facts.account.home, facts.account.name, "C.UTF-8", spec.zone)
    defaults = inherited_environment() | dict(zip(DEFAULT_NAMES, values, strict=True))
    if IS_WINDOWS and spec.stage is None:  # its C runtime misreads `Europe/Berlin`; stages parse TZ themselves
        del defaults["TZ"]
    return defaults


def release_directories(home: str, spec: UnitSpec) -> dict[str, str]:
    """The values of `${version_dir}` and `${data_dir}` for a deployed unit; empty for other units."""
    app = f"{apps_directory(home)}/{spec.app}"
    return {"version_dir": f"{app}/version/{spec.version}", "data_dir": f"{app}/data"} if spec.content else {}


def release_bin_path(release: str) -> str:
    """The program directories of a release, in PATH format."""
    return os.pathsep.join(f"{release}/{directory}" for directory in RELEASE_BIN_DIRS)


def search_path(interpreter_dir: str, path: str = SYSTEM_PATH) -> str:
    """The PATH of a unit, unless its `env:` overrides it."""
    return f"{interpreter_dir}{os.pathsep}{path}" if interpreter_dir else path


def user_path(path: str, *excluded: str) -> str:
    """Convert a shell's PATH for units: keep absolute directories, add the system's and drop duplicates.

    `excluded` lists directories to exclude because they belong to Headworks.
    """
    directories = [
        directory
        for directory in path.split(os.pathsep)
        if os.path.isabs(directory) and directory.rstrip(os.sep) not in excluded
    ]
    return os.pathsep.join(dict.fromkeys([*directories, *SYSTEM_PATH.split(os.pathsep)]))


class ProgramFinder:
    """A caching `find_program` for a batch of units: it searches each PATH once per program."""

    def __init__(self) -> None:
        self._resolved: dict[tuple[str, str], str] = {}

    def __call__(self, name: str, directory: str, path: str) -> str:
        if has_directory(name):
            return find_program(name, directory, path)
        if (name, path) not in self._resolved:
            self._resolved[name, path] = find_program(name, directory, path)
        return self._resolved[name, path]


@lru_cache(maxsize=64)
def _date_and_time(at: int, zone: str) -> tuple[str, str]:
    now = datetime.fromtimestamp(at, ZoneInfo(zone))
    return now.strftime("%Y-%m-%d"), now.strftime("%H%M%S")


class _Expander:
    """Expands the `${…}` references of one run."""

    def __init__(self, spec: UnitSpec, facts: RunFacts) -> None:
        self.facts = facts
        self._publish, self._proxy = spec.publish, spec.proxy
        self._port = _own_port(spec, facts)
        self.secrets: list[str] = []
        self.has_read_secret = False
        self._file_contents: list[str] = []
        directories = release_directories(facts.home, spec)
        self.app_dir = directories.get("version_dir") or facts.app_dir or facts.root_dir
        timestamp = facts.now if facts.nominal_at is None else facts.nominal_at
        run_date, run_time = _date_and_time(int(timestamp), spec.zone)
        self.names: dict[str, str] = {
            **spec.vars,
            "platform": facts.platform,
            "app": spec.app,
            "unit": spec.name,
            "root_dir": facts.root_dir,
            "app_dir": self.app_dir,
            "version": spec.version,
            "version_dir": facts.version_dir or self.app_dir,
            "run_date": run_date,
            "run_time": run_time,
            "instance": facts.instance,
            "home": facts.home,
            "run": facts.run,
            **directories,
        }

    def text(self, text: str, *, is_address: bool = False, embed: Embed | None = None) -> str:
        if self._port:
            text = re.sub(r"\$PORT\b", str(self._port), text)
        try:
            return expand(text, self._lookup_quoted if is_address else self._lookup, embed)
        except VariableError as error:
            raise self._refusal(error) from None

    def _refusal(self, error: VariableError) -> Refused:
        return Refused(f"cannot start {self.facts.run}: {error.message}", hint=error.hint)

    def confidential(self, text: str, *, is_address: bool = False, embed: Embed | None = None) -> str:
        """Expand a setting that may carry credentials: its `${file:…}` values count as secrets."""
        self._file_contents.clear()
        expanded = self.text(text, is_address=is_address, embed=embed)
        self.secrets += possible_secrets(self._file_contents)
        return expanded

    def env_files(self, spec: UnitSpec) -> dict[str, str]:
        """Read the variables from all files in `env_file:`."""
        files = [EnvFile(os.path.join(self.app_dir, self.text(file.path)), file.required) for file in spec.env_file]
        try:
            return read_env_files(files, _defaults(spec, self.facts))
        except EnvFileError as error:
            raise Refused(f"cannot start {self.facts.run}: {error.message}", hint=error.hint) from None

    def container(self, container: Container) -> Container:
        replace = msgspec.structs.replace
        mounts = {target: replace(mount, source=self.text(mount.source)) for target, mount in container.mounts.items()}
        entrypoint = tuple(map(self.text, container.entrypoint))
        return replace(container, mounts=mounts, entrypoint=entrypoint, directory=self.text(container.directory))

    def stage(self, stage: StageSpec) -> str:
        """Encode the expanded stage as JSON. Secrets in its addresses are percent-encoded."""
        try:
            stage = with_rule_values(with_own_rows(stage, self._lookup), self._lookup)
        except VariableError as error:
            raise self._refusal(error) from None
        address = partial(self.confidential, is_address=True, embed=embed_in_address)
        addresses = [address(text) for text in (stage.source, *stage.targets)]
        program = tuple(map(self.text, stage.program))
        sql = stage.sql and (self.text(stage.sql, embed=embed_in_sql) or " ")  # an empty file must not mean "no query"
        options = {name: self.confidential(text) for name, text in stage.options.items()}
        expanded = msgspec.structs.replace(
            stage, source=addresses[0], targets=tuple(addresses[1:]), sql=sql, program=program, options=options
        )
        lookups = {name: address(text) for name, text in stage.lookups.items()}
        expanded = msgspec.structs.replace(expanded, lookups=lookups)
        self.secrets += secret_rules.scan_stage(expanded)
        return msgspec.json.encode(expanded).decode()

    def _lookup_quoted(self, ref: Reference) -> str | None:
        value = self._lookup(ref, read_password)
        return quote_password(value.rstrip("\r\n")) if value is not None and ref.kind in ("secret", "file") else value

    def probe(self, probe: Probe | None) -> Probe | None:
        if probe is None or probe.kind == "log":  # a pattern
            return probe
        target = probe.target
        if isinstance(target, str) and self.facts.port:  # the check connects from the host
            target = re.sub(r"\$PORT\b", str(self.facts.port), target)
        expanded = self.text(target) if isinstance(target, str) else tuple(self.text(part) for part in target)
        texts = (
            {"address": self.confidential(probe.address), "expect": self.text(probe.expect)} if probe.address else {}
        )
        headers = self._proxy_headers(str(expanded)) if probe.kind == "http" else {}
        headers |= {name: self.confidential(value) for name, value in probe.headers.items()}
        return msgspec.structs.replace(probe, target=expanded, headers=headers, **texts)

    def _proxy_headers(self, url: str) -> dict[str, str]:
        """The headers that nginx adds for a published name, so that a check takes the same path as real requests."""
        publish, proxy = self._publish, self._proxy
        if proxy is not None and re.match(rf"{_LOOPBACK_URL}:{self.facts.port}\b", url):
            origin = f"https://{publish.name}" if publish and publish.name else proxy.origins[0].replace("*", "www")
            scheme, _, host = origin.partition("://")
            return {"Host": host, "X-Forwarded-For": "127.0.0.1", "X-Forwarded-Proto": scheme}
        if publish is None or not publish.name or not re.match(rf"{_LOOPBACK_URL}:{publish.port}\b", url):
            return {}
        return {"Host": publish.name, "X-Forwarded-For": "127.0.0.1", "X-Forwarded-Proto": "https"}

    def _lookup(self, ref: Reference, read: Callable[[Path, str], str | None] = read_text) -> str | None:
        if ref.kind == "secret":
            value = read_secret(self.facts.home, ref.name)
            if value:
                self.secrets.append(value)
                self.has_read_secret = True
            return value
        if ref.kind == "file":
            is_in_release = ref.name.startswith("${")  # with `${version_dir}`
            name = expand(ref.name, self._lookup) if is_in_release else ref.name
            content = read(Path(name), f"file `{name}`")
            self._file_contents.append(content or "")
            return content
        if ref.kind == "label":
            return node_label(self.facts.home, ref.name)
        if ref.kind == "var" and ref.name == "node":
            return self.facts.node or node_name(self.facts.home)
        value = self.names.get(ref.name) if ref.kind == "var" else None
        return (
            expand(value, self._lookup) if value is not None and ref.name not in _BUILT_IN and "$" in value else value
        )


_BUILT_IN = frozenset((*EARLY, *LATE))
