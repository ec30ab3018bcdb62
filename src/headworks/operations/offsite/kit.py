"""The recovery kit: everything that is needed to find and decrypt the backups of a platform.

In a cluster, each node has its own repository below the configured one, because restic locks a whole repository while
it deletes backups.
"""

import hashlib
import os
import re
from codecs import BOM_UTF8
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.config.outbound import outbound_variables, pending_outbound, read_outbound
from headworks.errors import Corrupt, NotFound, Refused
from headworks.foundation import files
from headworks.foundation.text_encoding import Undecodable, decode_utf8
from headworks.home import Layout
from headworks.host.offsite_status import Keyring, read_status
from headworks.model.limits import NAME
from headworks.model.offsite import RECIPE, OffsiteSettings, offsite_settings
from headworks.model.specs import OutboundSettings
from headworks.nodes import identity
from headworks.operations.backup.scratch import scratch_directory
from headworks.operations.backup.writing import stored_state
from headworks.operations.offsite.attachments import Attachments, collect
from headworks.operations.offsite.restic import KEY_HINT, Restic
from headworks.portability import require_linux
from headworks.system.runs import spawn_request
lazy from headworks.config.recipes.programs import find_on_machine, programs_of
lazy from headworks.config.recipes.recipe import SHIPPED
lazy from headworks.operations.services.packages import install

SCHEMA = "hw.recovery-kit/1"
KIT_BYTES_MAX = 8 << 20
INHERITED = f"{Layout.OFFSITE}/attachments.json"  # of the kit that a home was restored from
CA_VARIABLES = ("RESTIC_CACERT", "SSL_CERT_FILE", "SSL_CERT_DIR")  # the shell replaces those whose files are missing
PROXY_VARIABLES = ("http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")


class Kit(msgspec.Struct, frozen=True):
    """The content of a kit file. `env` has the repository's address, its credentials and the key."""

    schema: str
    platform: str
    host: str  # restic's name for the source of the snapshots
    env: dict[str, str]
    nodes: tuple[str, ...] = ()  # of a cluster, when the kit was printed
    attachments: Attachments = Attachments()

    def __repr__(self) -> str:
        """Omit the secrets."""
        return f"Kit({self.host!r})"

    @property
    def digest(self) -> str:
        """Changes when a stored kit becomes outdated."""
        return _digest([self.host, self.env, *self.attachments.lasting_content])

    @property
    def repository_digest(self) -> str:
        """Identifies the repository and this node's backups in it."""
        return _digest([self.host, self.env["RESTIC_REPOSITORY"]])

    def of_node(self, node: str | None) -> Kit:
        """The kit for one node of a cluster, or this one if there is no cluster. Raises Refused."""
        if not self.nodes:
            if node is not None:
                raise Refused("cannot use --from: the kit is not that of a cluster", hint="remove the option")
            return self
        node = self.nodes[0] if node is None and len(self.nodes) == 1 else node
        if node is None or not NAME.fullmatch(node):
            hint = f"choose one with --from; when the kit was printed, they were {', '.join(self.nodes)}"
            raise Refused("each node of the cluster has its own backups", hint=hint)
        base = self.env["RESTIC_REPOSITORY"].rstrip("/")
        is_bucket = re.fullmatch(r"(b2|azure|gs|swift):[^:]+", base)
        repository = f"{base}{':' if is_bucket else ''}/node-{node}"
        return replace(self, host=f"{self.host}@{node}", env=self.env | {"RESTIC_REPOSITORY": repository})

    def text(self) -> str:
        """The file's content."""
        return msgspec.json.format(msgspec.json.encode(self)).decode()


class Offsite(NamedTuple):
    """The `backup:` of a home, with its secrets resolved."""

    settings: OffsiteSettings
    kit: Kit
    own: Kit  # for this node's repository
    restic: Restic
    base: dict[str, str]  # PATH and HOME of the task


def offsite_of(home: Path) -> Offsite:
    """Read the applied configuration of a running or stopped platform. Raises Refused."""
    require_linux("off-site backups", hint="run `hw backup FILE` to write a backup file")
    platform = stored_state(home).spec
    settings = offsite_settings(platform)
    if platform is None or settings is None:
        hint = "add `backup: {to: REPOSITORY}` to platform.yaml, or run `hw backup FILE` to write a backup file"
        raise Refused("the platform has no off-site backups", hint=hint)
    installation = spawn_request.Installation(str(home), b"")
    launch = spawn_request.expand(installation, platform, settings.task, f"{settings.task.full_name}#0")
    env = {name: value for name, value in launch.declared_env.items() if not name.startswith("BACKUP_")}
    repository = Path(env["RESTIC_REPOSITORY"].removeprefix("local:"))
    if repository.is_absolute() and repository.resolve().is_relative_to(home.resolve()):
        raise Refused(f"the repository {repository} is inside the home", hint="choose another disk or a remote store")
    base, inherited = {name: launch.env[name] for name in ("PATH", "HOME")}, _inherited(home, env)
    local = collect(env, base, Attachments())
    attachments = local if inherited == Attachments() else collect(env, base, inherited)
    uses_http = not repository.is_absolute() and not env["RESTIC_REPOSITORY"].startswith("sftp:")
    if uses_http:
        attachments = replace(attachments, outbound=read_outbound(home))
    kit = node_kit = Kit(SCHEMA, platform.name, platform.name, env, (), attachments)
    if (node := identity.load(home)) is not None:
        nodes = tuple(sorted({node.name, *_other_servers(home, node)}))
        kit = Kit(SCHEMA, node.platform, node.platform, env, nodes, attachments)
        node_kit = kit.of_node(node.name)
    directory = home / Layout.OFFSITE
    directory.mkdir(mode=0o700, exist_ok=True)
    paths, options = inherited.absent_from(local).unpack(directory / "attachments")
    env = base | {KEY_HINT: read_status(home, Keyring).hint} | node_kit.env | paths
    env |= outbound_variables(home, env) if uses_http else {}
    restic = Restic(env, node_kit.host, directory, [*launch.secrets, *_passwords_in(env)], options)
    return Offsite(settings, kit, node_kit, restic, base)


def keep_attachments(home: Path, kit: Kit) -> None:
    """Let a restored home use the kit's files for as long as its machine lacks them."""
    (home / Layout.OFFSITE).mkdir(mode=0o700, exist_ok=True)
    files.replace(home / INHERITED, msgspec.json.encode({kit.env["RESTIC_REPOSITORY"]: kit.attachments}), durable=True)


def _inherited(home: Path, env: Mapping[str, str]) -> Attachments:
    with suppress(FileNotFoundError, msgspec.DecodeError, KeyError):
        by_repository = msgspec.json.decode((home / INHERITED).read_bytes(), type=dict[str, Attachments])
        return by_repository[env["RESTIC_REPOSITORY"]]
    return Attachments()


def _other_servers(home: Path, node: identity.Identity) -> list[str]:
    """The servers that share this node's backup settings."""
    with suppress(OSError, msgspec.DecodeError):
        members = {} if node.edge else msgspec.json.decode((home / Layout.NODE_MEMBERS).read_bytes())
        return [name for name, seen in members.items() if not seen["member"].get("edge")]
    return []


def read_kit(file: Path) -> Kit | None:
    """Text around the kit is ignored. Returns None for other files, such as archives. Raises Corrupt."""
    with file.open("rb") as source:
        content = source.read(KIT_BYTES_MAX)
    visible = content.removeprefix(BOM_UTF8).replace(b"\0", b"").lstrip()
    is_archive = b"\0\0\0\0" in content  # which may contain a kit
    if is_archive or not (visible.startswith(b"{") or b"hw.recovery-kit" in visible):
        return None
    try:
        text = decode_utf8(content)
    except Undecodable as error:
        raise Corrupt(f"cannot read the recovery kit {file}: {error.message}", hint=error.hint) from None
    text = text[max(0, text.find("{")) : text.rfind("}") + 1]
    hint = "use the complete output of `hw backup --kit`"
    try:
        kit = msgspec.json.decode(text, type=Kit)
    except (msgspec.DecodeError, RecursionError) as error:
        raise Corrupt(f"cannot read the recovery kit {file}: {error}", hint=hint) from None
    is_valid = all(name and "=" not in name and "\0" not in name + value for name, value in kit.env.items())
    is_valid = is_valid and all(name.isidentifier() for name in kit.attachments.files)
    if kit.schema != SCHEMA or not kit.env.get("RESTIC_REPOSITORY") or not is_valid or not kit.host.isprintable():
        raise Corrupt(f"cannot read {file}: it is not a recovery kit in the format {SCHEMA}", hint=hint)
    return kit


@contextmanager
def restic_for(kit: Kit, output: Callable[[str], None]) -> Iterator[Restic]:
    """restic on a machine without a home. Its cache, and the program if it must be downloaded, are temporary."""
    programs, path = programs_of(SHIPPED / RECIPE), os.environ.get("PATH", os.defpath)
    # /tmp may be in RAM.
    temp_root = os.environ.get("TMPDIR") or ("/var/tmp" if os.access("/var/tmp", os.W_OK) else "/tmp")
    with scratch_directory(Path(temp_root), "hw-restore-") as scratch:
        try:
            directory = find_on_machine(programs, "", path).directories[0]
        except NotFound:
            outbound = kit.attachments.outbound
            with pending_outbound(OutboundSettings(outbound.proxy, outbound.no_proxy, outbound.ca)):
                directory = str(install(scratch, programs.packages(), output, programs.apt))
        names = ("HOME", "SSH_AUTH_SOCK", *(PROXY_VARIABLES if kit.attachments.outbound.proxy else ()))
        shell = {name: os.environ[name] for name in names if name in os.environ}
        absent = (name for name in CA_VARIABLES if name in kit.env and not os.path.exists(kit.env[name]))
        substitutes = {name: os.environ[name] for name in absent if name in os.environ}
        yield _restic_in(scratch, replace(kit, env=kit.env | substitutes), shell | {"PATH": f"{directory}:{path}"})


@contextmanager
def from_kit_alone(offsite: Offsite, parent: Path | None = None) -> Iterator[Restic]:
    """This node's repository as another machine would open it: without the cache and the user's home directory."""
    with scratch_directory(parent or offsite.restic.directory, "kit-") as scratch:
        kit = offsite.own
        login_directory = offsite.base["HOME"] if kit.attachments.missing else str(scratch)
        yield _restic_in(scratch, kit, offsite.base | {"HOME": login_directory})


def _restic_in(scratch: Path, kit: Kit, base: Mapping[str, str]) -> Restic:
    paths, options = kit.attachments.unpack(scratch / "attachments")
    secrets = [value for name, value in kit.env.items() if re.search("PASSWORD|SECRET|TOKEN|_KEY$", name)]
    env = {**base, **kit.env, **paths}
    env |= kit.attachments.outbound.variables(env, scratch)
    return Restic(env, kit.host, scratch, [*secrets, *_passwords_in(env)], options)


def _passwords_in(env: Mapping[str, str]) -> list[str]:
    """Those in the addresses of the repository and the proxy."""
    return [password for value in env.values() for password in re.findall(r"://[^/@:]*:([^/@]+)@", value)]


def _digest(value: object) -> str:
    return hashlib.sha256(msgspec.json.encode(value, order="deterministic")).hexdigest()[:16]
