"""The recovery kit: everything that is needed to find and decrypt the backups of one node."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.config.node_name import node_name
from headworks.errors import Corrupt, NotFound, Refused
from headworks.home import Layout
from headworks.model.offsite import RECIPE, OffsiteSettings, offsite_settings
from headworks.operations.backup.scratch import scratch_directory
from headworks.operations.backup.writing import stored_state
from headworks.operations.offsite.restic import Restic
from headworks.system.runs import spawn_request

SCHEMA = "hw.recovery-kit/1"
KIT_BYTES_MAX = 1 << 20


class Kit(msgspec.Struct, frozen=True):
    """The content of a kit file. `env` has the repository's address, its credentials and the key."""

    schema: str
    platform: str
    host: str  # restic's name for the source of the snapshots
    env: dict[str, str]

    def __repr__(self) -> str:
        """Omit the secrets."""
        return f"Kit({self.host!r})"

    @property
    def digest(self) -> str:
        """Changes when a stored kit becomes outdated."""
        return _digest([self.host, self.env])

    @property
    def repository_digest(self) -> str:
        """Identifies the repository and this node's backups in it."""
        return _digest([self.host, self.env["RESTIC_REPOSITORY"]])

    def text(self) -> str:
        """The file's content."""
        return msgspec.json.format(msgspec.json.encode(self)).decode()


class Offsite(NamedTuple):
    """The `backup:` of a home, with its secrets resolved."""

    settings: OffsiteSettings
    kit: Kit
    restic: Restic


def offsite_of(home: Path) -> Offsite:
    """Read the applied configuration of a running or stopped platform. Raises Refused."""
    platform = stored_state(home).spec
    settings = offsite_settings(platform)
    if platform is None or settings is None:
        hint = "add `backup: {to: REPOSITORY}` to platform.yaml, or run `hw backup FILE` to write an archive"
        raise Refused("the platform has no off-site backups", hint=hint)
    installation = spawn_request.Installation(str(home), b"")
    launch = spawn_request.expand(installation, platform, settings.task, f"{settings.task.full_name}#0")
    env = {name: value for name, value in launch.declared_env.items() if not name.startswith("BACKUP_")}
    repository = Path(env["RESTIC_REPOSITORY"].removeprefix("local:"))
    if repository.is_absolute() and repository.resolve().is_relative_to(home.resolve()):
        raise Refused(f"the repository {repository} is inside the home", hint="choose another disk or a remote store")
    node = f"@{node_name(str(home))}" if (home / Layout.NODE_IDENTITY).exists() else ""
    kit = Kit(SCHEMA, platform.name, f"{platform.name}{node}", env)
    (home / Layout.OFFSITE).mkdir(mode=0o700, exist_ok=True)
    base = {name: launch.env[name] for name in ("PATH", "HOME")}
    return Offsite(settings, kit, Restic(base | env, kit.host, home / Layout.OFFSITE, launch.secrets))


def read_kit(file: Path) -> Kit | None:
    """Text around the kit is ignored. Returns None for other files, such as archives. Raises Corrupt."""
    with file.open("rb") as source:
        content = source.read(KIT_BYTES_MAX)
    for encoding in ("utf-8-sig", "utf-16"):  # a kit travels through editors and password managers
        text = content.decode(encoding, errors="replace").strip()
        if text.startswith("{") or ("hw.recovery-kit" in text and "\0" not in text):
            text = text[max(0, text.find("{")) : text.rfind("}") + 1]
            break
    else:
        return None
    hint = "use the complete output of `hw backup --kit`"
    try:
        kit = msgspec.json.decode(text, type=Kit)
    except (msgspec.DecodeError, RecursionError) as error:
        raise Corrupt(f"cannot read the recovery kit {file}: {error}", hint=hint) from None
    is_valid = all(name and "=" not in name and "\0" not in name + value for name, value in kit.env.items())
    if kit.schema != SCHEMA or not kit.env.get("RESTIC_REPOSITORY") or not is_valid or not kit.host.isprintable():
        raise Corrupt(f"cannot read {file}: it is not a recovery kit in the format {SCHEMA}", hint=hint)
    return kit


@contextmanager
def restic_for(kit: Kit, output: Callable[[str], None]) -> Iterator[Restic]:
    """restic on a machine without a home. Its cache, and the program if it must be downloaded, are temporary."""
    from headworks.config.recipes.programs import find_on_machine, programs_of
    from headworks.config.recipes.recipe import SHIPPED
    from headworks.operations.services.packages import install

    programs, path = programs_of(SHIPPED / RECIPE), os.environ.get("PATH", os.defpath)
    place = os.environ.get("TMPDIR") or ("/var/tmp" if os.access("/var/tmp", os.W_OK) else "/tmp")  # /tmp may be in RAM
    with scratch_directory(Path(place), "hw-restore-") as scratch:
        try:
            directory = find_on_machine(programs, "", path).directories[0]
        except NotFound:
            directory = str(install(scratch, programs.packages(), output, programs.apt))
        base = {name: os.environ[name] for name in ("HOME", "SSH_AUTH_SOCK") if name in os.environ}
        secrets = [value for name, value in kit.env.items() if "PASSWORD" in name or "SECRET" in name]
        yield Restic({**base, "PATH": f"{directory}:{path}", **kit.env}, kit.host, scratch, secrets)


def _digest(value: object) -> str:
    return hashlib.sha256(msgspec.json.encode(value, order="deterministic")).hexdigest()[:16]
