"""Runs a unit with `image:` through `podman run`.

Podman, its monitor and the container all stay in the run's cgroup, so the boot process stops them like any other
processes. Podman's own view of a container's state is never trusted: it is wrong after an OOM kill.
"""

import asyncio
import json
import os
import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from urllib.parse import quote

from headworks.config.env_files import DEFAULT_NAMES
from headworks.config.run_environment import release_directories
from headworks.errors import Error, Refused, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.cgroups.delegation import KEEP
from headworks.host.cgroups.run_group import group_name, group_of
from headworks.host.containers.file_agent import OWNERS
from headworks.host.containers.network import install_hook, loopback_ports, network_options
from headworks.host.containers.owned_files import reclaim
from headworks.host.containers.podman import Podman
from headworks.host.containers.support import require_machine
from headworks.host.data_directories import DataDirectory
from headworks.host.process_log import log
from headworks.model.specs import UnitSpec
from headworks.model.supervision.containers import VOLUMES_SUFFIX, BindMount, Container
from headworks.names import number_of
from headworks.system.runs.hooks.interface import PendingRun, RunHook
lazy from headworks.host.containers.images import ImageStore, StoredImage

ENV_LINE_CHARS_MAX = 16_000  # podman reads lines of up to 64 KiB
_HOST_VARIABLES = frozenset({*DEFAULT_NAMES, "PYTHONPATH"}) - {"TZ"}  # the image provides its own
_SHELL = "/bin/sh"
_INPUT_FILES = ("HEADWORKS_RECORDS", "HEADWORKS_FILE", "HEADWORKS_DUMP")
_RUN_OPTIONS = (
    "--rm", "--replace", "--pull=never", "--init", "--cgroups=disabled", "--log-driver=passthrough",
    "--sdnotify=ignore", "--systemd=false", "--no-healthcheck", "--image-volume=ignore",
)  # fmt: skip


class ContainerHook(RunHook):
    """Replaces the command and the environment. It must be the last hook, so that the environment is complete."""

    def __init__(self, home: str) -> None:
        self._home = home

    def prepare(self, run: PendingRun) -> None:
        if (container := run.launch.container) is None:
            return
        require_machine()
        store = ImageStore(self._home)
        if (image := store.find(container.image)) is None:
            message = f"cannot start {run.id}: the image {container.image} is not on this node yet"
            raise Unavailable(message, hint="it is being pulled; `hw status` reports failures")
        store.podman.set_up()
        volumes = _image_volumes(run, image.unmounted_volumes(container.mounts))
        if _has_own_user(container):  # it may have run without `user:`
            own_data = [DataDirectory(self._home, run.unit).path] if _has_own_data(run.unit) else []
            for directory in (*own_data, *volumes.values()):
                reclaim(Path(self._home), directory)
        options = [*_RUN_OPTIONS, f"--name={group_name(run.id)}", *image.user_options(container.user)]
        options += [*_process_options(run.unit, container), *_mount_options(run, container)]
        options += [f"--volume={source}:{target}:rw" for target, source in volumes.items()]
        options += [*_network_options(run, container), *_device_options(run, container)]
        options += [f"--pidfile={store.podman.pid_file(run.id)}"]
        options += [f"--hooks-dir={install_hook(store.podman.runtime)}"] if container.port else []
        setup = "".join(f"{shlex.join(step)} || exit 125; " for step in _file_setup(store.podman, run, image, volumes))
        run.request.argv = [setup, *options, image.id, *run.launch.argv[1:]]

    async def acquire(self, run: PendingRun) -> None:
        """Pass the variables in a file, where neither other users nor podman's own configuration see them."""
        if run.launch.container is None or run.request.argv[0] == _SHELL:  # a repeated call
            return
        podman, request = Podman(self._home), run.request
        env = {name: value for name, value in request.env.items() if name not in _HOST_VARIABLES}
        env = run.launch.declared_env | env
        inherited = {name: value for name, value in env.items() if not _fits_line(name, value)}
        lines = "".join(f"{name}={value}\n" for name, value in env.items() if name not in inherited)
        env_file = _env_file(podman, run.id)
        files.replace(env_file, lines.encode(), durable=False)
        options = [f"--env-file={env_file}", *(f"--env={name}" for name in inherited)]
        setup, *arguments = request.argv
        request.argv = [_SHELL, "-c", _launcher(podman, run, setup), "podman", *options, *arguments]
        request.env = inherited | podman.environment
        request.umask, request.limits = 0o022, {}  # the unit's own apply to the container, not to podman

    async def cleanup(self, runs: Sequence[str]) -> None:
        confined = [run for run in runs if group_of(self._home, run)]
        if confined and os.path.isdir(f"{self._home}/{Layout.CONTAINERS}"):
            await asyncio.to_thread(self._remove, confined)

    def _remove(self, runs: Sequence[str]) -> None:
        podman = Podman(self._home)
        try:
            started = [run for run in runs if _env_file(podman, run).exists()]
            for run in started:
                files.remove(podman.pid_file(run))
                files.remove(_env_file(podman, run))
            podman.remove_containers([group_name(run) for run in started])
        except Error as error:  # `ImageKeeper` retries
            log(f"cannot remove the containers of {', '.join(runs)}: {error.message}")


def _env_file(podman: Podman, run: str) -> Path:
    return podman.runtime / f"{group_name(run)}.env"


def _fits_line(name: str, value: str) -> bool:
    return name.isidentifier() and value.isprintable() and len(value) < ENV_LINE_CHARS_MAX


def _notifies(unit: UnitSpec) -> bool:
    return unit.ready.kind == "notify" or bool(unit.watchdog_s)


def _launcher(podman: Podman, run: PendingRun, setup: str) -> str:
    """Return a script that executes `setup`, then `podman run` with its arguments.

    The pause process is shared, so it must not start in this run's cgroup. NOTIFY_SOCKET is chosen by the boot process,
    and podman would use it itself.
    """
    keep = shlex.quote(str(Path(run.request.cgroup).with_name(KEEP) / "cgroup.procs"))
    notify = '--env="NOTIFY_SOCKET=$NOTIFY_SOCKET" --env=WATCHDOG_USEC ' if _notifies(run.unit) else ""
    return (
        f'{{ kill -0 "$(cat {shlex.quote(str(podman.pause_file))})"; }} 2>/dev/null || '
        f"(echo 0 > {keep} && exec {shlex.join(podman.isolated('unshare', 'true'))}) || exit 125; "
        f'{setup}exec env -u NOTIFY_SOCKET {shlex.join(podman.command("run"))} {notify}"$@"'
    )


def _process_options(unit: UnitSpec, container: Container) -> Iterator[str]:
    if container.entrypoint:
        yield f"--entrypoint={json.dumps(container.entrypoint)}"
    if container.directory:
        yield f"--workdir={container.directory}"
    if unit.umask is not None:
        yield f"--umask={unit.umask:04o}"
    if unit.stdin == "fifo":
        yield "--interactive"
    for name, (soft, hard) in unit.limits.items():
        yield f"--ulimit={name}={soft}:{hard}"


def _network_options(run: PendingRun, container: Container) -> Iterable[str]:
    """A private network reaches the loopback ports of the unit's bindings and of its brokers."""
    if not container.port:
        return ["--network=host"]
    env, names = run.request.env, run.request.env.keys() - run.launch.declared_env.keys()
    ports: set[int] = set()
    for binding in run.unit.bindings:
        names |= {*binding.variables, *binding.templates}
        ports |= loopback_ports(f"localhost:{env.get(name)}" for name in binding.templates)  # the field `port`
        if not binding.node and (service := run.state.unit(binding.client.service)) and service.provides:
            ports.update(service.provides.ports.values())
    ports |= loopback_ports(env.get(name, "") for name in names)
    if container.port in ports:
        message = f"cannot start {run.id}: port {container.port} is also the port of a service that it uses"
        raise Refused(message, hint="change the port of one of them")
    route = run.record.route if run.record is not None else None
    return network_options(container.port, route.port if route is not None else container.host_port, ports)


def _device_options(run: PendingRun, container: Container) -> Iterator[str]:
    if container.shm_bytes:
        yield f"--shm-size={container.shm_bytes}b"
    if container.devices:
        yield "--group-add=keep-groups"  # such as `dialout`
    for device in container.devices:
        source, _, target = device.partition(":")
        if not os.access(source, os.R_OK):
            message = f"cannot start {run.id}: device {source} is missing or inaccessible"
            raise Refused(message, hint="connect it, add the platform's user to its group, and restart the platform")
        yield f"--device={os.path.realpath(source)}:{target or source}"


def _image_volumes(run: PendingRun, paths: Sequence[str]) -> dict[str, Path]:
    """The directories of an instance's unmounted `VOLUME`s, by mount point. The launcher creates them."""
    top = Path(run.installation.home, Layout.VOLUMES)
    unit = top / f"{run.unit.full_name}{VOLUMES_SUFFIX}"
    instance = unit / str(number_of(run.id) or 1)
    for directory in (top, unit.parent, unit, instance) if paths else ():
        if not directory.is_dir():
            directory.mkdir(mode=0o700 if directory == unit else 0o711, exist_ok=True)
            files.sync(directory.parent)
    return {path: instance / quote(path[1:], safe="") for path in paths}


def _file_setup(
    podman: Podman, run: PendingRun, image: StoredImage, volumes: dict[str, Path]
) -> Iterator[Sequence[str]]:
    """The commands that fill new volumes and apply restored owners. They can take too long for `prepare`."""
    container = run.launch.container
    assert container is not None
    owners = "own" if len(image.user_options(container.user)) > 1 else "keep"
    for path, directory in volumes.items():
        if not directory.exists():
            yield podman.agent_command(
                "seed", str(directory), path, owners, *podman.command("image", "mount", image.id)
            )
    sources = [*volumes.values(), *(Path(mount.source) for mount in container.mounts.values())]
    sources += [DataDirectory(podman.home, run.unit).path] if run.unit.data else []
    for directory in sorted({parent for source in sources for parent in (source, *source.parents)}, reverse=True):
        if owners == "keep" and directory.is_relative_to(podman.home) and os.path.exists(directory / OWNERS):
            yield podman.agent_command("restore", str(directory))


def _has_own_user(container: Container) -> bool:
    return container.user.partition(":")[0] not in ("", "0", "root")


def _has_own_data(unit: UnitSpec) -> bool:
    """The units of a deployed app share `${data_dir}`, where other containers may own files."""
    return unit.data is not None and bool(unit.data.directory or unit.data.volume or not unit.content)


def _mount_options(run: PendingRun, container: Container) -> Iterator[str]:
    """Sockets are mounted through their directories, because a new boot process replaces the socket files."""
    home = run.installation.home
    shared = [os.path.dirname(run.installation.open_socket)]
    shared += [f"{home}/{Layout.BOOT_NOTIFY}"] if _notifies(run.unit) else []
    shared += filter(os.path.exists, (run.request.env.get(name, "") for name in _INPUT_FILES))
    data_dir = release_directories(home, run.unit).get("data_dir") or f"{home}/{Layout.VOLUMES}/{run.unit.full_name}"
    mirrored = [target for target, mount in container.mounts.items() if mount.source == target]
    hidden = (path for path in shared if not any(map(Path(path).is_relative_to, mirrored)))
    automatic = {path: BindMount(path, read_only=True) for path in hidden}
    for target, mount in (automatic | container.mounts).items():
        source = Path(os.path.normpath(mount.source))
        if ":" in mount.source or not source.is_absolute():
            raise Refused(f"cannot start {run.id}: cannot mount {source}", hint="use an absolute path without `:`")
        if not source.exists():
            if not source.is_relative_to(data_dir):
                message = f"cannot start {run.id}: mount source {source} does not exist"
                raise Refused(message, hint="create it, or correct `mounts:`")
            source.mkdir(parents=True, exist_ok=True)
        yield f"--volume={source.resolve()}:{target}:{'ro' if mount.read_only else 'rw'}"
