"""Runs the commands of a unit's `data:` with the user, directory and environment of its current run.

The dump is passed as stdout or stdin, so the unit's user needs no access to the file. `load` runs in the system
process and the others in `hw backup`, which reads the search paths that the system process has published.
"""

import asyncio
import os
import subprocess
import tempfile
from pathlib import Path
from typing import IO, Any, Literal, NamedTuple

import msgspec

from headworks.config.known_secrets import load_redactor
from headworks.config.run_environment import Launch
from headworks.errors import Conflict, Error
from headworks.foundation import files
from headworks.foundation.durations import duration_text
from headworks.home import Layout
from headworks.host.containers.podman import Podman
from headworks.host.data_directories import credentials
from headworks.host.process_exit import wait_for_exit
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import State
from headworks.names import instance_of
from headworks.native.programs import ProcessGroup
from headworks.system.runs import spawn_request
from headworks.system.runs.port_conflicts import port_conflict
from headworks.system.runs.spawn_request import Installation

Hook = Literal["dump", "load", "flush"]
PARTIAL_LOAD = 65  # the exit status of a `load` that has restored some of the databases and disabled the others
STDERR_BYTES_MAX = 1 << 20  # redacted before the excerpt is cut, so that no secret is split
EXCERPT_CHARACTERS_MAX = 400


class PartialLoad(str):
    """The reason for a failure, if `load` has exited with `PARTIAL_LOAD`."""


class HookProcess(NamedTuple):
    """A command in the context of a run."""

    spec: UnitSpec
    launch: Launch

    def start(self, **streams: Any) -> subprocess.Popen[bytes]:
        """Start it in its own session. Not for Windows, where the caller must keep the group."""
        return self.start_group(**streams).process

    def start_group(self, **streams: Any) -> ProcessGroup:
        """Start it so that it can be killed with its descendants."""
        launch, umask = self.launch, -1 if self.spec.umask is None else self.spec.umask
        options = {"env": launch.env, "cwd": launch.directory, "umask": umask, **credentials(self.spec), **streams}
        return ProcessGroup(launch.argv, **options)

    def complete(self, home: Path, **streams: Any) -> None:
        """Run it to its end. Raises Error with the end of its stderr."""
        with tempfile.TemporaryFile() as stderr:
            streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": stderr, **streams}
            group = self.start_group(**streams)
            if status := group.process.wait():
                raise Error(f"the command exited with status {status}{stderr_excerpt(stderr, home, self.spec)}")


def publish_installation(installation: Installation) -> None:
    """Save the search paths of units for `published_installation`."""
    content = msgspec.json.encode(msgspec.structs.replace(installation, secret=b""))
    files.replace(Path(installation.home, Layout.INSTALLATION), content, durable=False)


def published_installation(home: Path) -> Installation:
    """The installation of the running system process."""
    installation = msgspec.json.decode((home / Layout.INSTALLATION).read_bytes(), type=Installation)
    return msgspec.structs.replace(installation, secret=(home / Layout.SYSTEM_SECRET).read_bytes())


def hook_process(installation: Installation, state: State, run: str, command: tuple[str, ...]) -> HookProcess:
    """Prepare a command for a running unit. Raises Error."""
    instance = state.instances[instance_of(run)]
    spec, platform = state.spec_of(instance), state.platform_of(instance)
    assert spec is not None and platform is not None
    if conflict := port_conflict(installation.home, state, spec):
        raise Conflict(conflict)
    return prepare_hook(installation, platform, spec, run, command)


async def run_hook(hook: Hook, installation: Installation, state: State, run: str, dump: IO[bytes] | None) -> str:
    """Run a hook to completion. Returns the reason for its failure, or an empty string."""
    instance = state.instances[instance_of(run)]
    spec, platform = state.spec_of(instance), state.platform_of(instance)
    assert spec is not None and platform is not None
    if conflict := await asyncio.to_thread(port_conflict, installation.home, state, spec):
        return f"the {hook} command was not started because {conflict}"
    return await run_unit_hook(hook, installation, platform, spec, run, dump=dump)


async def run_unit_hook(
    hook: Hook, installation: Installation, platform: PlatformSpec, spec: UnitSpec, run: str, *, dump: IO[bytes] | None
) -> str:
    """`run_hook` for callers that have the configuration but not the state."""
    data = spec.data
    assert data is not None
    command = {"dump": data.dump, "load": data.load, "flush": data.snapshot.flush if data.snapshot else ()}[hook]
    try:
        process = await asyncio.to_thread(prepare_hook, installation, platform, spec, run, command)
        with tempfile.TemporaryFile(dir=Path(installation.home, Layout.SYSTEM_FOLDER)) as stderr:
            async with asyncio.timeout(data.timeout_s):
                status = await _execute(hook, process, dump, stderr)
            if status == 0:
                return ""
            outcome = f"exited with status {status}" if status > 0 else f"was killed by signal {-status}"
            excerpt = await asyncio.to_thread(stderr_excerpt, stderr, Path(installation.home), spec)
            reason = f"the {hook} command {outcome}{excerpt}"
            return PartialLoad(reason) if (hook, status) == ("load", PARTIAL_LOAD) else reason
    except TimeoutError:
        return f"the {hook} command exceeded its timeout of {duration_text(data.timeout_s)}"
    except (Error, OSError, KeyError, ValueError) as error:
        return f"the {hook} command could not be started ({error})"


def prepare_hook(
    installation: Installation, platform: PlatformSpec, spec: UnitSpec, run: str, command: tuple[str, ...]
) -> HookProcess:
    """`hook_process` for callers that have the configuration but not the state."""
    hook_spec = msgspec.structs.replace(spec, command=command, stage=None)
    launch = spawn_request.expand(installation, platform, hook_spec, run)
    if spec.container is not None:
        argv = Podman(installation.home).exec_command(run, launch.argv, "--interactive")
        launch = msgspec.structs.replace(launch, argv=argv)
    return HookProcess(spec, launch)


async def _execute(hook: Hook, prepared: HookProcess, dump: IO[bytes] | None, stderr: IO[bytes]) -> int:
    group = prepared.start_group(
        stdin=dump if hook == "load" else subprocess.DEVNULL,
        stdout=dump if hook == "dump" else subprocess.DEVNULL,
        stderr=stderr,
    )
    try:
        await wait_for_exit(group.process.pid)
    finally:
        group.kill()
        status = await asyncio.to_thread(group.process.wait)
    return status


def stderr_excerpt(stderr: IO[bytes], home: Path, spec: UnitSpec) -> str:
    """The redacted end of a command's stderr after a colon, or an empty string."""
    stderr.seek(max(0, os.fstat(stderr.fileno()).st_size - STDERR_BYTES_MAX))
    text = " ".join(load_redactor(home, [spec])(stderr.read().decode(errors="replace")).split())
    return f": {text[-EXCERPT_CHARACTERS_MAX:]}" if text else ""
