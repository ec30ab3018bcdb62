"""Pins: the choices that a home makes once for each service, so that later loads expand to the same units.

A pin outlives the declaration of its service, like the data.
"""

import errno
import hashlib
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec

from headworks.config.recipes.jars import Jar
from headworks.errors import Corrupt, Refused
from headworks.foundation import files
from headworks.foundation.listening import bind_error
from headworks.home import Layout

PORT_MAX = 65535
PREFIX_FILE = ".headworks-prefix"


class PinnedPrograms(msgspec.Struct, frozen=True):
    """The location of a service's executables."""

    directories: tuple[str, ...] = ()  # for `UnitSpec.program_dirs`
    version: str = ""  # of the server, if known; only the major version for programs on the machine
    packages: tuple[str, ...] = ()  # conda packages; empty: the programs are on the machine
    apt: str = ""  # the alternative to suggest if a download fails
    jars: tuple[str, ...] = ()  # as in the recipe; the other programs are then the Java runtime

    @classmethod
    def from_packages(cls, packages: Sequence[str], apt: str = "") -> PinnedPrograms:
        """Programs in a conda environment, which services with the same packages share."""
        directory = f"${{home}}/{_environment(packages)}/bin"
        return cls((directory,), packages[0].partition("=")[2], tuple(packages), apt)

    def prefix(self, home: str | Path) -> Path:
        """The directory of the conda environment."""
        return Path(home).resolve() / _environment(self.packages)

    def with_jars(self, jars: Sequence[str]) -> PinnedPrograms:
        """This Java runtime with jars, of which the first is the server. Raises Refused."""
        server, *_ = map(Jar.parse, jars)
        directories = (f"${{home}}/{_jar_directory(jars)}", *self.directories)
        return msgspec.structs.replace(self, directories=directories, version=server.version, jars=tuple(jars))

    def jar_directory(self, home: str | Path) -> Path:
        """The directory of the jars."""
        return Path(home).resolve() / _jar_directory(self.jars)

    def is_installed(self, home: str | Path) -> bool:
        """Whether no download is needed."""
        return self.has_packages(home) and self.has_jars(home)

    def has_jars(self, home: str | Path) -> bool:
        """Whether the jars, if any, are installed."""
        return not self.jars or self.jar_directory(home).is_dir()

    def has_packages(self, home: str | Path) -> bool:
        """Whether the packages, if any, are installed. An environment works only at its original path."""
        return not self.packages or files.lines_of(self.prefix(home) / PREFIX_FILE) == [str(self.prefix(home))]


class Pin(msgspec.Struct, frozen=True):
    """The content of `runtime/services/NAME.json`."""

    recipe: str  # as written after `use:`
    digest: str = ""  # names the copy in `runtime/recipes/`; empty: the next load uses the current recipe
    ports: dict[str, int] = {}
    user: str = ""  # on a platform that runs as root
    programs: PinnedPrograms = PinnedPrograms()
    member: str = ""  # of a replicated service: the member that owns the data


def admin_secret(service: str) -> str:
    """The name of the secret behind `${admin_password}`."""
    return f"{service}.admin.password"


def read_pins(home: str | Path) -> dict[str, Pin]:
    """All pins by service name. Raises Corrupt."""
    pins = {}
    for path in sorted(Path(home, Layout.SERVICE_PINS).glob("*.json")):
        try:
            pins[path.stem] = msgspec.json.decode(path.read_bytes(), type=Pin)
        except (OSError, msgspec.DecodeError) as error:
            hint = "restore it from a backup, or delete it to choose the service's ports and programs again"
            raise Corrupt(f"cannot read {path}: {error}", hint=hint) from None
    return pins


def write_pin(home: str | Path, name: str, pin: Pin) -> None:
    """Store a pin durably."""
    directory = Path(home, Layout.SERVICE_PINS)
    directory.mkdir(mode=0o700, exist_ok=True)
    files.sync(directory.parent)
    files.replace(directory / f"{name}.json", msgspec.json.encode(pin), durable=True, shared=True)


def free_port(first: int, reserved: Collection[int], *, probe: bool) -> int:
    """The lowest port from `first` that is neither reserved nor, with `probe`, in use on this machine."""
    for port in range(first, PORT_MAX + 1):
        if port not in reserved and not (probe and is_in_use(port)):
            return port
    raise Refused(f"cannot find a free port from {first}", hint="set one in `vars:`")


def _environment(packages: Sequence[str]) -> str:
    return f"{Layout.PACKAGES}/{'_'.join(packages).replace('=', '-')}"


def _jar_directory(jars: Sequence[str]) -> str:
    digest = hashlib.blake2b("\n".join(jars).encode(), digest_size=6).hexdigest()
    return f"{Layout.PACKAGES}/{Jar.parse(jars[0]).name}-{digest}"


def is_in_use(port: int) -> bool:
    """Whether a server could not listen on this loopback port."""
    error = bind_error("127.0.0.1", port)
    return error is not None and error.errno in (errno.EADDRINUSE, errno.EACCES)
