"""Builds and validates `image:` and the settings that require it."""

import os
import re

from headworks.config.building.declared import Declared
from headworks.config.schema.stages import Stage
from headworks.config.schema.units import Service
from headworks.model.supervision.containers import BindMount, Container, ImageReference
from headworks.model.supervision.proxy import PORT_VARIABLE

MOUNTS_MAX = 64
_REQUIRE_IMAGE = {
    "mounts": "use host paths directly",
    "entrypoint": "put the program in `command`",
    "port": "pass the port in `command` or `env`, and wait for it with `ready: {tcp: 8080}`",
    "devices": "open the device directly",
    "shm_size": "programs use the host's /dev/shm",
}
_UNSUPPORTED = {
    "listen": "let the program open its own port, and use `proxy:` for zero-downtime updates",
    "tty": "remove `tty:`",
    "group": "write `user: UID:GID`",
}


def build_container(declared: Declared) -> Container | None:
    """Return the unit's container, or None if it runs on the host."""
    settings = declared.settings
    if settings.image is None:
        for key, hint in _REQUIRE_IMAGE.items():
            if getattr(settings, key) and "image" not in declared.wrong:
                declared.refuse((key,), f"`{key}` requires `image`", f"without a container, {hint}", key=True)
        return None
    try:
        ImageReference.parse(settings.image)
    except ValueError as error:
        declared.refuse(("image",), str(error), "write [REGISTRY/]NAME[:TAG][@sha256:DIGEST] with a lowercase name")
    _check_unit(declared)
    directory = declared.text(settings.directory or "", "directory")
    if directory and not directory.startswith("/"):
        declared.refuse(("directory",), "with `image`, `directory` is a path in the container", "use an absolute path")
    entrypoint = declared.words(settings.entrypoint, "entrypoint") if settings.entrypoint else ()
    if len(settings.devices) > MOUNTS_MAX:
        declared.refuse(("devices",), "too many devices", f"allowed: at most {MOUNTS_MAX}", key=True)
    for index, device in enumerate(settings.devices):
        if not re.fullmatch(r"/dev/[^:\0]+(:/[^:\0]+)?", device):
            declared.refuse(("devices", index), f"invalid device `{device}`", "write /dev/NAME or /dev/NAME:/dev/OTHER")
    if settings.shm_size is not None and settings.shm_size < 4096:
        declared.refuse(("shm_size",), "`shm_size` is too small", "write a size such as 256MB")
    return Container(
        settings.image, _mounts(declared), entrypoint, settings.user or "", directory, *_ports(declared),
        tuple(settings.devices), settings.shm_size or 0,
    )  # fmt: skip


def container_ports(declared: Declared) -> tuple[int, int]:
    """The container's port and the fixed host port that is forwarded to it. Each is 0 if absent or invalid."""
    settings = declared.settings
    match = re.fullmatch(r"(?:([1-9][0-9]{0,4}):)?([1-9][0-9]{0,4})", settings.port or "")
    if settings.image is None or match is None or max(int(match[1] or 0), int(match[2])) > 65535:
        return 0, 0
    publish = settings.publish if isinstance(settings, Service) and declared.proxy is None else None
    return int(match[2]), publish.port if publish else int(match[1] or 0)


def _ports(declared: Declared) -> tuple[int, int]:
    settings, (port, host_port) = declared.settings, container_ports(declared)
    if settings.port is None:
        return 0, 0
    publish = settings.publish if isinstance(settings, Service) else None
    is_routed, has_several = declared.proxy or publish, (getattr(settings, "instances", None) or 1) > 1
    for is_wrong, message, hint in (
        (not port, f"invalid port `{settings.port}`", 'write the port of the container, such as 80, or "8080:80"'),
        (is_routed and ":" in settings.port, "`proxy` or `publish` sets the host's port", f"write `port: {port}`"),
        (publish and publish.more, "only one port of a container can be published", "remove `port` or the others"),
        (host_port and has_several, f"instances cannot share port {host_port}", "use `proxy`"),
    ):
        if is_wrong:
            declared.refuse(("port",), message, hint)
            break
    return port, host_port


def forwarded_target(declared: Declared, path: tuple[str | int, ...], target: str) -> str:
    """Direct an HTTP check of a path or of the container's port to the host port that is forwarded to it."""
    port, host_port = container_ports(declared)
    suffix = "(?::80)?" if port == 80 else f":{port}"
    match = re.match(rf"(https?)://(?:127\.0\.0\.1|localhost){suffix}(?=[/?]|$)|(?=/)", target)
    if not port or match is None:
        return target
    if not (host_port or declared.proxy):
        hint = f'add `proxy`, write `port: "8080:{port}"`, or use a `tcp` check'
        declared.refuse(path, "an `http` check cannot reach the container's private network", hint)
    outer = PORT_VARIABLE if declared.proxy else host_port or port
    return f"{match[1] or 'http'}://127.0.0.1:{outer}{target[match.end() :]}"


def _check_unit(declared: Declared) -> None:
    settings = declared.settings
    if isinstance(settings, Stage):
        declared.refuse(("image",), "a stage cannot run in a container", "use a service with a Kafka client", key=True)
    for key, hint in _UNSUPPORTED.items():
        if getattr(settings, key):
            declared.refuse((key,), f"`image` and `{key}` are mutually exclusive", hint, key=True)
    if settings.limits.address_space is not None:
        declared.refuse(("limits", "as"), "podman cannot limit the address space", "use `memory`", key=True)
    if settings.ready.fd is not None:
        declared.refuse(("ready", "fd"), "a container inherits no file descriptors", "use another check", key=True)
    if settings.user and not re.fullmatch(r"\w[\w.-]*(:\w[\w.-]*)?", settings.user, re.ASCII):
        declared.refuse(("user",), f"invalid user `{settings.user}`", "write a user of the image, a UID, or UID:GID")


def _mounts(declared: Declared) -> dict[str, BindMount]:
    if len(declared.settings.mounts) > MOUNTS_MAX:
        declared.refuse(("mounts",), f"too many mounts (maximum {MOUNTS_MAX})", "mount a parent directory", key=True)
    mounts: dict[str, BindMount] = {}
    for written, mount in declared.settings.mounts.items():
        key, target = ("mounts", written), os.path.normpath(written)
        if not re.fullmatch(r"/[^/:$\0][^:$\0]*", target):
            hint = "use an absolute path in the container, without `:` or variables, such as /data"
            declared.refuse(key, f"invalid mount point `{written}`", hint, key=True)
        elif target in mounts:
            declared.refuse(key, f"{target} is mounted twice", "keep one of them", key=True)
        source = declared.path(mount.source, *key, "source")
        if not mount.source or ":" in re.sub(r"\$\{.*?\}", "", source):
            hint = "use a host path without `:`; for a read-only mount, write `{source: PATH, read_only: true}`"
            declared.refuse(key, f"invalid mount source `{mount.source}`", hint)
        mounts[target] = BindMount(source, mount.read_only)
    return mounts
