"""Changes the key of the repositories, and tests recovery kits.

A repository can have several keys. A new one is added with one that this home remembers, and earlier ones stay valid
until they are revoked, so no interruption leaves the stored kit or the platform without a key. `hw secret` adds the key
before it stores the secret. Each backup repeats that if necessary, which covers the changes made in other ways.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from headworks.config.secret_files import SecretFiles
from headworks.config.secrets import read_secret
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.host.offsite_status import BackupStatus, Keyring, KitStatus, read_status, write_status
from headworks.model.access.secrets import next_version
from headworks.model.offsite import OffsiteSettings, offsite_settings
from headworks.operations.backup.writing import stored_state
from headworks.operations.offsite.catalog import Catalog, generation_of
from headworks.operations.offsite.kit import Kit, Offsite, from_kit_alone, offsite_of
from headworks.operations.offsite.restic import KEY, RepositoryKey, Restic, WrongKey

KEYS_MAX = 10  # restic tries at most 20, and each costs up to half a second
SUPERSEDED = "another machine has taken over the repository"
Output = Callable[[str], None]


def key_secret(settings: OffsiteSettings) -> str:
    """The name of the secret that is the key; empty if the key has another source."""
    env = settings.task.env
    reference = env.get(KEY, "")
    if f"{KEY}_FILE" in env or f"{KEY}_COMMAND" in env or not reference.startswith("${secret:"):
        return ""
    return reference.removeprefix("${secret:").removesuffix("}")


def open_repository(home: Path, restic: Restic) -> None:
    """Ensure that the configured key opens this node's repository. Raises NotFound if there is none."""
    keyring = read_status(home, Keyring)
    _ensure_key(restic, keyring.keys)
    if keyring.keys[:1] != [restic.key]:
        hint = _current(restic).id if keyring.keys else ""
        write_status(home, Keyring(list(dict.fromkeys([restic.key, *keyring.keys]))[:KEYS_MAX], hint))


def open_or_create(home: Path, restic: Restic, status: BackupStatus) -> None:
    """Like `open_repository`, but creates the repository unless this home has written to it before."""
    try:
        open_repository(home, restic)
    except NotFound as error:
        if status.lineage:
            hint = "check that its disk is mounted, or run `hw backup --force` to create a new one"
            raise Unavailable(f"the repository has disappeared ({error.message})", hint=hint) from None
        restic.create()
        open_repository(home, restic)


def add_key(home: Path, secret: str, value: str, output: Output) -> bool:
    """If a secret is the key, let its next value open the repositories of all nodes, and return True. Raises Error."""
    settings = offsite_settings(stored_state(home).spec)
    if settings is None or key_secret(settings) != secret or key_in(home, settings) is None:
        return False
    key, offsite = value.rstrip("\r\n"), offsite_of(home)
    if "\n" in key or "\r" in key:
        raise Refused("the value has several lines")
    keyring = read_status(home, Keyring)
    former = list(dict.fromkeys([offsite.restic.key, *keyring.keys]))[:KEYS_MAX]
    write_status(home, replace(keyring, keys=list(dict.fromkeys([*keyring.keys, *former]))[:KEYS_MAX]))
    with suppress(NotFound):
        if _opens(offsite.restic) and _is_superseded(home, offsite.restic):
            raise Conflict(SUPERSEDED)
        _ensure_key(offsite.restic.with_key(key), former, is_limited=True)
    write_status(home, KitStatus())
    for node, restic in _other_repositories(offsite):
        try:
            _ensure_key(restic.with_key(key), former)
        except NotFound:
            continue
        except Error as error:
            output(f"warning: the repository of {node} gets the key with its next backup: {error.message}")
    return True


def tested_kit(home: Path, offsite: Offsite) -> tuple[Kit, list[str]]:
    """A kit that has opened the repository, and the nodes whose repositories it does not open. Raises Error."""
    status = read_status(home, BackupStatus)
    is_same = status.repository == offsite.own.repository_digest
    open_or_create(home, offsite.restic, status if is_same else BackupStatus())
    kit, problems = _self_sufficient(offsite), []
    for node, restic in _other_repositories(offsite):
        try:
            _ensure_key(restic, read_status(home, Keyring).keys)
        except NotFound:
            continue  # the node has made no backup yet, or has a `backup:` of its own
        except Error as error:
            problems.append(f"the kit does not open the backups of {node}: {error.message}")
    return kit, problems


def revoke_earlier_kits(home: Path, offsite: Offsite) -> int:
    """Remove all keys but the current one from the repositories of all nodes. Returns their number. Raises Error."""
    if read_status(home, KitStatus).exported != offsite.kit.digest:
        hint = "run `hw backup --kit`, and store the kit elsewhere first"
        raise Refused("cannot revoke the earlier kits: the current one has not been printed", hint=hint)
    if offsite.settings.append_only:
        hint = "run `hw backup --maintain KIT --revoke` on a trusted machine"
        raise Refused("cannot revoke the earlier kits: the repository is append-only", hint=hint)
    open_repository(home, offsite.restic)
    if _is_superseded(home, offsite.restic):
        raise Conflict(f"cannot revoke the earlier kits: {SUPERSEDED}")
    others = [restic for _, restic in _other_repositories(offsite) if restic.exists()]
    count = sum(map(remove_other_keys, (offsite.restic, *others)))
    write_status(home, Keyring([offsite.restic.key]))
    return count


def remove_other_keys(restic: Restic) -> int:
    """Returns the number of removed keys. Raises Unavailable."""
    others = [key.id for key in restic.list_keys() if not key.is_current]
    for id in others:
        restic.remove_key(id)
    if others and len(restic.list_keys()) > 1:
        raise Unavailable("the repository has refused to delete a key")
    return len(others)


def key_in(home: Path, settings: OffsiteSettings | None) -> str | None:
    """The value of the secret that is the key, if there is one."""
    name = key_secret(settings) if settings is not None else ""
    return read_secret(str(home), name) if name else None


def is_outdated(key: str, restic: Restic) -> bool:
    """Whether a restored key has been revoked, or is older than the one in use."""
    try:
        return key != restic.key and _current(restic.with_key(key)).created <= _current(restic).created
    except WrongKey:
        return True


def store_key(home: Path, settings: OffsiteSettings, key: str) -> None:
    """Change the secret of a stopped platform. A shared one stays shared."""
    name, secrets = key_secret(settings), SecretFiles(home)
    copy = secrets.copy(name)
    secrets.write(name, key, next_version([copy], time.time(), secrets.new_lineage()) if copy.version else None)


def _is_superseded(home: Path, restic: Restic) -> bool:
    lineage = read_status(home, BackupStatus).lineage
    return bool(lineage) and Catalog.of(restic.snapshots()).generation > generation_of(lineage)


def _ensure_key(restic: Restic, former: list[str], *, is_limited: bool = False) -> None:
    try:
        restic.contact()
    except WrongKey as error:
        opened = next(filter(_opens, (restic.with_key(key) for key in former if key != restic.key)), None)
        if opened is None:
            hint = "set the key's secret to RESTIC_PASSWORD of a recovery kit that opens the repository"
            raise WrongKey(error.message, hint=hint) from None
        if is_limited and len(opened.list_keys()) >= KEYS_MAX:
            hint = "store the current kit, then run `hw backup --revoke`"
            raise Refused(f"the repository already has {KEYS_MAX} keys", hint=hint) from None
        opened.add_key(restic.key)
        restic.contact()


def _opens(restic: Restic) -> bool:
    try:
        restic.contact()
    except WrongKey:
        return False
    return True


def _current(restic: Restic) -> RepositoryKey:
    return next(key for key in restic.list_keys() if key.is_current)


def _other_repositories(offsite: Offsite) -> Iterator[tuple[str, Restic]]:
    for node in offsite.kit.nodes:
        if (kit := offsite.kit.of_node(node)).host != offsite.own.host:
            yield node, offsite.restic.at(kit.env["RESTIC_REPOSITORY"], kit.host)


def _self_sufficient(offsite: Offsite) -> Kit:
    """The kit, with only the SSH key that the server accepts. It lists what it lacks if it cannot work alone."""
    attached = offsite.kit.attachments
    candidates, problem = [attached], ""
    if attached.ssh is not None:
        candidates = [replace(attached, ssh=replace(attached.ssh, keys=(key,))) for key in attached.ssh.keys]
    for candidate in candidates:
        try:
            with from_kit_alone(offsite._replace(own=replace(offsite.own, attachments=candidate))) as restic:
                restic.contact()
            return replace(offsite.kit, attachments=candidate)
        except Error as error:
            problem = error.message
    missing = (*attached.missing, f"something else that only this machine has ({problem})")
    return replace(offsite.kit, attachments=replace(attached, ssh=None, missing=missing))
