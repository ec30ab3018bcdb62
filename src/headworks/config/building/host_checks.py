"""Checks that this machine has the programs, users, secrets and privileges that the units need.

`Checks` selects the checks. `Checks()` performs none, so a file is judged by its text alone, as in an editor or on
another machine. `Checks.here()` is for the machine that will run the units. Without these checks, such errors would
appear only as a crash loop.

Read next: `run_environment.py`, which resolves programs by the same rule when a run starts.
"""

import math
import os
import re
import shlex
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from headworks import extras
from headworks.config.building.pem_files import pem_problems
from headworks.config.env_files import env_files_of, read_beforehand
from headworks.config.needed_extras import TOLERATED, declared_extras
from headworks.config.reading.variables import late_references, secrets_in
from headworks.config.run_environment import Finder, ProgramFinder, search_path, user_path
from headworks.config.secrets import secret_hint, secret_problem
from headworks.connector_api.registry import driver_plugin_of
from headworks.errors import Error, NotFound, Unavailable
from headworks.foundation import installer
from headworks.foundation.local_users import user_name
from headworks.foundation.procfs import CGROUP_V2_HINT, has_cgroup_v2
from headworks.model.cluster.replication import Definition, ReplicaMember
from headworks.model.specs import EnvFile, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.supervision.containers import ENTRYPOINT
from headworks.native.accounts import account_named, effective_uid, gid_named, groups_of
from headworks.native.limits import hard_limit
from headworks.native.paths import HAS_MODE_BITS
from headworks.native.programs import SYSTEM_PATH, has_directory
from headworks.streams.kafka.connection import SCHEME, ClusterConnection
lazy from headworks import plugins
lazy from headworks.config.building.declared import Declared
lazy from headworks.config.building.driver_checks import check_drivers
lazy from headworks.config.schema.yaml_snippets import as_list, command_argv

FIRST_LINE_BYTES_MAX = 256  # as in the kernel
ENTER, READ = 1, 4  # permission bits; ENTER is the execute bit
CAP_SYS_RESOURCE = 24  # the capability for raising hard limits


class Checks(Struct, frozen=True):
    """The checks that validation performs, and their inputs. `environment` supplies `${env:X}`."""

    machine: bool = False  # check that programs, directories and users exist
    root: bool = False  # the platform runs as root
    user: str = ""  # the platform's own user, which `user:` may name without root
    environment: Mapping[str, str] = {}
    home: str | None = None  # the platform's home; if None, secrets are not checked
    interpreter_dir: str = ""  # first in every unit's PATH
    path: str = SYSTEM_PATH  # the rest of PATH
    pending_secrets: frozenset[str] = frozenset()  # missing now, but generated before the configuration is applied
    upgrades: Mapping[str, str] = {}  # services that get the current recipe, each with a version or ""
    packages_only: bool = False  # choose conda packages even if the machine has the programs
    replica: tuple[Definition, ReplicaMember] | None = None  # load this member of a replicated service
    renewed_nodes: frozenset[str] = frozenset()  # their members of replicated services get new ids

    def __repr__(self) -> str:
        """Omit the environment, which may hold secrets."""
        return f"Checks(machine={self.machine}, home={self.home!r})"

    @classmethod
    def here(cls, home: str | os.PathLike[str] | None = None) -> Checks:
        """All checks, for the machine, user and environment of this process."""
        return cls(
            machine=True,
            root=effective_uid() == 0,
            user=user_name(effective_uid()),
            environment=dict(os.environ),
            home=None if home is None else os.fspath(home),
            interpreter_dir=os.path.dirname(sys.executable),
            path=user_path(os.environ.get("PATH", "")),
        )


def check_host(units: Iterable[tuple[Declared, UnitSpec]], checks: Checks, other_extras: Iterable[str] = ()) -> None:
    """Check units against this machine. `other_extras` are those that the platform's settings need."""
    find, cpu_count = ProgramFinder(), os.cpu_count() or 1
    missing_extras: list[tuple[Declared, str, str]] = []
    env_files: dict[tuple[EnvFile, ...], list[Declared]] = {}
    driver_stages: list[tuple[Declared, StageSpec]] = []
    for declared, spec in units:
        if checks.home is not None:
            _check_secrets(declared, spec, checks.home, checks.pending_secrets)
        _check_container_command(declared, spec)
        if not checks.machine:
            continue
        _check_rights(declared, spec, checks)
        _check_programs(declared, spec, checks, find)
        _check_stage_files(declared, spec)
        missing_extras += [
            (declared, key, extra) for key, extra in declared_extras(spec) if not extras.is_available(extra)
        ]
        if spec.stage is not None and spec.stage.plugin and checks.home is not None:
            _check_plugin(declared, spec.stage.plugin, checks.home)
        if spec.stage is not None and driver_plugin_of(spec.stage.source):
            driver_stages.append((declared, spec.stage))
        if spec.cpus and spec.cpus[-1] >= cpu_count:
            declared.refuse(
                ("cpu_affinity",), f"CPU {spec.cpus[-1]} does not exist", f"this machine has CPUs 0 to {cpu_count - 1}"
            )
        for files in env_files_of(spec, checks.home or "/"):
            env_files.setdefault(files, []).append(declared)
    _check_env_files(env_files)
    _report_extras(missing_extras, other_extras)
    if driver_stages and checks.home is not None:
        check_drivers(driver_stages, checks.home)


def _check_container_command(declared: Declared, spec: UnitSpec) -> None:
    """Such a container runs outside the unit's process group, where SIGKILL does not reach it."""
    if spec.command[1:2] == ("run",) and not spec.stop.command:
        program = os.path.basename(spec.command[0])
        if program in ("docker", "podman"):
            message = f"a container that `{program} run` starts can keep running after `{declared.name}` has stopped"
            declared.warn(("command",), message, "use `image:`, or remove the container in `stop.command`")


def _report_extras(missing: list[tuple[Declared, str, str]], others: Iterable[str]) -> None:
    """Suggest one command for all."""
    lacking = {extra for extra in (others if missing else ()) if not extras.is_available(extra)}
    names = ",".join(sorted(lacking.union(extra for _, _, extra in missing)))
    for declared, key, extra in missing:
        report = declared.warn if extra in TOLERATED else declared.refuse
        report((key,), f"the extra `{extra}` is not installed", installer.install_command(names))


def _check_stage_files(declared: Declared, spec: UnitSpec) -> None:
    """Warn about missing query and certificate files. Another unit may still create them."""
    for key_path, text in spec.stage.texts().items() if spec.stage else ():
        names = []
        if key_path == ("sql",) and ":-" not in text:
            with suppress(ValueError):  # already reported
                names = [name for kind, name in late_references(text) if kind == "file"]
        elif text.startswith(SCHEME):
            cluster = ClusterConnection.from_url(text)
            names = [cluster.ca, cluster.certificate, cluster.key]
        for path in (os.path.join(spec.directory, name) for name in names if name):
            if "${" not in path and not os.path.exists(path):
                declared.warn(
                    key_path,
                    f"file {path} does not exist",
                    f"create it; `{declared.name}` cannot move records without it",
                )
            elif text.startswith(SCHEME) and os.path.isfile(path):  # `ca` may also be a directory
                for problem, hint in pem_problems(path):
                    declared.warn(key_path, f"`{declared.name}` cannot use {path}: {problem}", hint)


def _check_plugin(declared: Declared, name: str, home: str) -> None:
    """Only warn: a removed plugin must not prevent the other units from being applied."""
    try:
        plugins.find(home, name, plugins.TRANSFORM)
    except NotFound as error:
        declared.warn(("plugin",), f"the plugin `{name}` is not installed, so `{declared.name}` cannot run", error.hint)


def _check_env_files(readers: Mapping[tuple[EnvFile, ...], Sequence[Declared]]) -> None:
    """Reject units whose `env_file:` would prevent their start."""
    for files, result in zip(readers, read_beforehand(list(readers)), strict=True):
        for declared in readers[files]:
            if not isinstance(result, Error):
                break
            if isinstance(result, Unavailable):
                message = f"`{declared.name}` cannot start while reading its env file hangs"
                declared.warn(("env_file",), message, "check for an unavailable network file system")
            else:
                declared.refuse(("env_file",), result.message, result.hint)


def _check_secrets(declared: Declared, spec: UnitSpec, home: str, pending: frozenset[str]) -> None:
    texts = spec.stage.texts() if spec.stage else {}
    texts.update((("env", name), text) for name, text in spec.env.items())
    smoke = [("upgrade", probe) for probe in spec.upgrade.smoke] if spec.upgrade else []
    for key, probe in (("ready", spec.ready.probe), ("health", spec.health), *smoke):
        if probe is not None:
            texts.update(((key, "headers", name), text) for name, text in probe.headers.items())
    for key_path, text in texts.items():
        try:
            secrets = secrets_in(text) if "${secret:" in text else []
        except ValueError:  # already reported as an invalid reference
            continue
        for secret in secrets:
            problem = "" if secret in pending else secret_problem(home, secret)
            if problem and not (":-" in text and problem.endswith("does not exist")):
                declared.refuse(key_path, problem, secret_hint(home, secret))


def _check_rights(declared: Declared, spec: UnitSpec, checks: Checks) -> None:
    for key, name, exists in (("user", spec.user, user_exists), ("group", spec.group, _group_exists)):
        if name is None:
            continue
        if not exists(name):
            declared.refuse((key,), f"{key} `{name}` does not exist on this machine", f"create it, or remove `{key}:`")
        elif not checks.root and not (key == "user" and name == checks.user):
            declared.refuse(
                (key,),
                f"`{key}:` requires the platform to run as root",
                f"remove `{key}:`, or start the platform as root",
            )
    if spec.nice is not None and spec.nice < 0 and not checks.root:
        declared.refuse(("nice",), "a negative `nice` value requires the platform to run as root", "allowed: 0 to 19")
    if spec.resources is not None and spec.node is None and not has_cgroup_v2():
        message = "cannot enforce these limits: this machine does not use cgroup v2"
        declared.refuse(("limits",), message, CGROUP_V2_HINT, key=True)
    for name, (_, hard) in spec.limits.items():
        maximum = _limit_max(name)
        if hard > maximum or (hard == -1 and maximum < math.inf):
            root_hint = "" if checks.root else "; higher values require the platform to run as root"
            declared.refuse(
                ("limits", name),
                f"the limit `{name}` exceeds the permitted maximum",
                f"allowed: at most {maximum}{root_hint}",
            )


def _limit_max(name: str) -> float:
    """The highest rlimit that this process can set. Even root may be unable to raise one, as in many containers."""
    hard = hard_limit(name)
    maximum = math.inf if hard == -1 or _may_raise_limits() else hard
    if name == "nofile":  # the kernel's cap applies to every user
        with suppress(OSError, ValueError):
            maximum = min(maximum, int(Path("/proc/sys/fs/nr_open").read_text()))
    return maximum


def _may_raise_limits() -> bool:
    """Whether this process has CAP_SYS_RESOURCE."""
    with suppress(OSError, ValueError):
        capabilities = re.search(r"^CapEff:\s*([0-9a-f]+)$", Path("/proc/self/status").read_text(), re.MULTILINE)
        return capabilities is not None and bool(int(capabilities[1], 16) >> CAP_SYS_RESOURCE & 1)
    return effective_uid() == 0


def _check_programs(declared: Declared, spec: UnitSpec, checks: Checks, find: Finder) -> None:
    """Check the unit's program and its helpers. A probe that cannot run would repeatedly kill a healthy unit."""
    directory = spec.directory
    if "${" in directory or spec.command[0] == ENTRYPOINT:
        return
    if not os.path.isdir(directory):
        if declared.settings.directory is not None:
            hint = _meant_for_shell(declared.settings.directory) or "create the working directory first"
            declared.refuse(("directory",), f"directory {directory} does not exist", hint)
        return
    path = spec.env.get("PATH", search_path(checks.interpreter_dir, checks.path))
    command = spec.command if spec.stage is None else spec.stage.program
    if command:
        _check_program(declared, ("command", 0), command[0], (directory, path), find)
        if spec.user and checks.root:
            _check_reachable(declared, spec.user, find(command[0], directory, path))
    if spec.user and checks.root and "?" in spec.streams:
        _check_certificates(declared, spec.user, spec.streams)
    if spec.stop.command:
        _check_program(declared, ("stop", "command", 0), spec.stop.command[0], (directory, path), find)
    for key, hook in (("dump", spec.data.dump), ("load", spec.data.load)) if spec.data is not None else ():
        if hook:
            _check_program(declared, ("data", key, 0), hook[0], (directory, path), find)
    java = spec.env.get("JAVA_HOME") or find("java", directory, path) or "${" in path
    _check_smoke_tests(declared, spec, has_java=bool(java))
    for key, probe in (("ready", spec.ready.probe), ("health", spec.health)):
        if probe is not None and probe.kind == "exec":
            _check_program(declared, (key, "exec", 0), probe.target[0], (directory, path), find)


def _check_smoke_tests(declared: Declared, spec: UnitSpec, *, has_java: bool) -> None:
    """The clients for `jmx` and `sql` tests must be installed before an upgrade begins."""
    for index, test in enumerate(spec.upgrade.smoke if spec.upgrade is not None else ()):
        if test.kind == "jmx" and not has_java:
            hint = "run `apt install default-jre-headless`, or set JAVA_HOME in `env:`"
            declared.refuse(("upgrade", "smoke", index, "jmx"), "`jmx` requires `java`, which was not found", hint)
        if test.kind == "sql" and test.address.startswith("postgres") and not extras.is_available("postgresql"):
            hint = installer.install_command("postgresql")
            declared.refuse(("upgrade", "smoke", index, "sql"), "the PostgreSQL driver is not installed", hint)


def _check_program(
    declared: Declared, key_path: tuple[str | int, ...], program: str, search: tuple[str, str], find: Finder
) -> None:
    """`search` holds the unit's working directory and its PATH."""
    directory, path = search
    if not program or "${" in program or "${" in path:
        return
    if executable := find(program, directory, path):
        _check_shebang(declared, key_path, executable)
        return
    candidate = os.path.join(directory, program)
    if os.path.isfile(candidate):
        hint = f"write ./{program} to run the file in the unit's directory"
        if has_directory(program):
            hint = f"chmod +x {candidate}" if HAS_MODE_BITS else "name its interpreter first, as in [python, job.py]"
        declared.refuse(key_path, f"`{program}` cannot be executed", hint)
    elif has_directory(program):
        hint = _meant_for_shell(program) or "relative paths are resolved from the unit's `directory`"
        declared.refuse(key_path, f"program {os.path.normpath(candidate)} not found", hint)
    else:
        hint = _meant_for_shell(program) or f"install it, or use an absolute path; searched {path}"
        declared.refuse(key_path, f"program `{program}` not found", hint)


def _meant_for_shell(text: str) -> str:
    """A hint for shell syntax such as `~/bin/job` or `sh -c job`; otherwise empty."""
    if text.startswith("~/"):
        return f'`~` is not expanded; write "${{env:HOME}}{text[1:]}"'
    return (
        f"commands do not run in a shell; use one list item per argument, as in {as_list(command_argv(text))}"
        if " " in text
        else ""
    )


def _check_shebang(declared: Declared, key_path: tuple[str | int, ...], path: str) -> None:
    """Check a script's shebang. If the interpreter is missing, the kernel reports the script itself as not found."""
    try:
        with open(path, "rb") as script:
            line = script.readline(FIRST_LINE_BYTES_MAX) if script.read(2) == b"#!" else b""
    except OSError:  # unreadable, but possibly still executable
        return
    words = line.split()
    interpreter = os.fsdecode(words[0]) if words else ""
    if line.endswith(b"\r\n"):
        message = f"cannot execute `{os.path.basename(path)}`: it has Windows line endings"
        declared.refuse(
            key_path, message, f"convert them with: perl -pi -e 's/\\r$//' {shlex.quote(os.path.normpath(path))}"
        )
    elif interpreter.startswith("/") and not os.path.exists(interpreter):
        declared.refuse(
            key_path,
            f"cannot execute `{os.path.basename(path)}`: interpreter {interpreter} not found",
            "install the interpreter, or correct the script's `#!` line",
        )


def _check_reachable(declared: Declared, user: str, program: str) -> None:
    """Warn if the unit's user lacks permission to execute its program."""
    for path in filter(None, (program, os.path.realpath(program))):
        if closed := closed_to(user, path):
            message = f"user `{user}` cannot execute {path}: no permission to access {closed}"
            declared.warn(("command", 0), message, f"install the program elsewhere, or run `chmod o+x {closed}`")
            return


def _check_certificates(declared: Declared, user: str, engine: str) -> None:
    """Warn if the unit's user cannot read the TLS files of the Kafka cluster."""
    cluster = ClusterConnection.from_url(engine)
    for path in filter(os.path.exists, (cluster.ca, cluster.certificate, cluster.key)):
        if closed := closed_to(user, path, READ):
            message = f"user `{user}` cannot read {path} (from `engines.streams.tls`): no permission to access {closed}"
            declared.warn(
                ("user",), message, "grant access so that this user's programs can connect to the Kafka cluster"
            )
            return


def closed_to(user: str, path: str | os.PathLike[str], permission: int = ENTER) -> Path | None:
    """The first component of `path` whose mode bits deny this user access, or None. ACLs are not considered.

    `permission` is the permission that the last component must grant.
    """
    if not user_exists(user):
        return None
    account = account_named(user)
    groups = groups_of(user, account.pw_gid)
    for component in (*reversed(Path(path).parents), Path(path)):
        status = component.stat()
        shift = 6 if status.st_uid == account.pw_uid else 3 if status.st_gid in groups else 0
        if account.pw_uid and not status.st_mode >> shift & (permission if component == Path(path) else ENTER):
            return component
    return None


def user_exists(name: str) -> bool:
    """Whether this machine has the account."""
    try:
        account_named(name)
    except KeyError, ValueError:  # unknown or invalid name
        return False
    return True


def _group_exists(name: str) -> bool:
    try:
        gid_named(name)
    except KeyError, ValueError:  # unknown or invalid name
        return False
    return True
