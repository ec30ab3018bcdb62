"""Starts a server of a restored copy where it cannot reach its original, or anything else.

The process enters its own network, mount and IPC namespaces, and mounts the copy over the original home. So the server
runs with its usual ports, paths and programs, but has no network. /tmp and /run are private too, because servers keep
sockets there.

    python -m headworks.operations.offsite.sandbox HOME COPY UNIT [COMMAND…]

COMMAND runs in the server's context once it is ready, and writes to stdout. The reason for a failure is on stderr.
"""

import asyncio
import ctypes
import os
import re
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO
lazy import fcntl  # `hw restore` loads this module on every system

import headworks
from headworks.errors import Error, Unavailable
from headworks.home import Layout
from headworks.host.data_directories import DataDirectory, prepare_data_dir
from headworks.host.probe import ProbeContext, run_probe
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.names import short
from headworks.native.accounts import effective_gid, effective_uid
from headworks.native.files import open_descriptor, read_at
from headworks.operations.backup.writing import stored_state
from headworks.system.runs import spawn_request
from headworks.system.runs.data_hooks import (
    HookProcess,
    prepare_hook,
    published_installation,
    run_unit_hook,
    stderr_excerpt,
)
from headworks.system.runs.spawn_request import Installation

CLONE_NEWNS, CLONE_NEWIPC, CLONE_NEWUSER, CLONE_NEWNET = 0x20000, 0x8000000, 0x10000000, 0x40000000
MS_BIND, MS_REC, MS_PRIVATE = 0x1000, 0x4000, 0x40000
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
PRIVATE = ("/tmp", "/run", "/dev/shm")
PROGRAMS = (Layout.PACKAGES, Layout.PLATFORM_VERSIONS, Layout.UNIT_PYTHON)  # not in backups
POLL_S, STOP_S = 0.2, 10.0


def can_serve(spec: UnitSpec) -> bool:
    """Only a recipe is known to keep all its data in the home. The member of a quorum cannot start alone."""
    is_server = spec.kind == "service" and spec.provides is not None and spec.ready.probe is not None
    return is_server and spec.container is None and not spec.replica_of


def _enter(home: Path, copy: Path, spec: UnitSpec) -> None:
    """Isolate this process, which must have one thread. Afterwards the path `home` leads to the copy."""
    libc, uid, gid, home = ctypes.CDLL(None, use_errno=True), effective_uid(), effective_gid(), home.resolve()

    def mount(source: str, target: str | Path, kind: str, flags: int) -> None:
        if libc.mount(os.fsencode(source), os.fsencode(target), kind.encode(), ctypes.c_ulong(flags), None):
            raise OSError(ctypes.get_errno(), f"cannot mount {target}: {os.strerror(ctypes.get_errno())}")

    if libc.unshare(CLONE_NEWNS | CLONE_NEWIPC | CLONE_NEWNET | (CLONE_NEWUSER if uid else 0)):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    for name, text in (("setgroups", "deny"), ("uid_map", f"{uid} {uid} 1"), ("gid_map", f"{gid} {gid} 1")) * bool(uid):
        Path("/proc/self", name).write_text(text)
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    mount("none", "/", "", MS_REC | MS_PRIVATE)
    code = (sys.prefix, sys.base_prefix, str(Path(headworks.__file__).parents[1]), *map(_prefix_of, spec.program_dirs))
    hidden = (path for path in map(Path, code) if any(path.resolve().parent.is_relative_to(top) for top in PRIVATE))
    sources = [(path.resolve(), path) for path in hidden if not path.resolve().is_relative_to(home)]
    sources += [(home, copy), *((home / name, home / name) for name in PROGRAMS)]
    opened = [(target, open_descriptor(source, os.O_PATH)) for target, source in sources if source.is_dir()]
    os.umask(0o022)
    for directory in filter(os.path.isdir, PRIVATE):
        mount("tmpfs", directory, "tmpfs", 0)
    for target, descriptor in opened:
        target.mkdir(parents=True, exist_ok=True)
        mount(f"/proc/self/fd/{descriptor}", target, "", MS_BIND | MS_REC)
    os.chdir("/")
    if not home.samefile(f"/proc/self/fd/{dict(opened)[home]}"):
        raise OSError(0, "the copy does not hide the original")


@contextmanager
def _serving(installation: Installation, platform: PlatformSpec, spec: UnitSpec) -> Iterator[str]:
    """Start a server after `_enter`, wait until it is ready, and load its dump. Yields the run's ID. Raises Error."""
    home, run = Path(installation.home), f"{spec.full_name}#0"
    launch, data_dir = spawn_request.expand(installation, platform, spec, run), DataDirectory(home, spec)
    launch.env.update(prepare_data_dir(str(home), spec, run))
    with tempfile.TemporaryFile() as output:
        server = HookProcess(spec, launch).start(stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        try:
            if problem := _await_ready(server, HookProcess(spec, launch)) or _incident(spec, output):
                raise Error(problem + stderr_excerpt(output, home, spec))
            if data_dir.data.load and data_dir.dump.exists():
                with data_dir.dump.open("rb") as dump:
                    if problem := asyncio.run(run_unit_hook("load", installation, platform, spec, run, dump=dump)):
                        raise Error(problem)
            yield run
        finally:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGQUIT)  # lets PostgreSQL end the children that left its process group
            with suppress(subprocess.TimeoutExpired):
                server.wait(STOP_S)
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)


def _await_ready(server: subprocess.Popen[bytes], prepared: HookProcess) -> str:
    spec, launch = prepared
    assert launch.ready.probe is not None and spec.data is not None
    context = ProbeContext(launch.env, launch.directory, spec.user)
    deadline = time.monotonic() + spec.data.timeout_s
    while not (result := asyncio.run(run_probe(launch.ready.probe, context))).ok:
        if server.poll() is not None:
            return f"the server exited with status {server.returncode}"
        if time.monotonic() > deadline:
            return f"the server did not become ready ({result.detail})"
        time.sleep(POLL_S)
    return ""


def _incident(spec: UnitSpec, output: IO[bytes]) -> str:
    """A recipe may set damaged files aside and start without them."""
    text = read_at(output.fileno(), 1 << 20, 0).decode(errors="replace")
    return "the server reported lost data" if spec.incident_log and re.search(spec.incident_log, text, re.M) else ""


def _prefix_of(program_directory: str) -> str:
    return "/" if "${" in program_directory else os.path.dirname(program_directory)


def run_in_sandbox(
    home: Path, copy: Path, unit: str, command: Sequence[str] = (), output: IO[bytes] | None = None
) -> None:
    """Start a server of the copy in another process, run a command against it, and stop it. Raises Error."""
    argv = [sys.executable, "-P", "-m", __name__, str(home), str(copy), unit, *command]
    result = subprocess.run(argv, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.PIPE, check=False)
    if result.returncode:
        reason = (result.stderr or b"the sandbox was killed").decode(errors="replace").splitlines()[-1]
        raise Error(f"{short(unit)} cannot serve the backup: {reason}")


def _main(home: Path, copy: Path, unit: str, command: tuple[str, ...]) -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    platform, installation = stored_state(copy).spec, published_installation(home)
    assert platform is not None
    spec = platform.units[unit]
    try:
        _enter(home, copy, spec)
    except OSError as error:
        hint = "allow user namespaces for the platform's user"
        raise Unavailable(f"the sandbox is unavailable: {error.strerror}", hint=hint) from None
    with _serving(installation, platform, spec) as run:
        if command:
            prepare_hook(installation, platform, spec, run, command).complete(home, stdout=None)


if __name__ == "__main__":
    try:
        _main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3], tuple(sys.argv[4:]))
    except (Error, OSError) as error:
        sys.exit(" ".join(str(error).split()))
