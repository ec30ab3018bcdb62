"""Selects the platform that a command or program operates on, and finds its home directory.

All commands and programs use the first of these rules that applies:

1. `--home` or `HEADWORKS_HOME`: a path, or the name of a platform in ~/.headworks
2. `--node` or `HEADWORKS_NODE`: the home of that node, if the machine has several
3. the nearest platform.yaml in or above this directory: its directory's home, or else the one its `platform:` names
4. the only running platform
5. the only existing platform

If none applies, the error lists the existing platforms. An unreadable platform.yaml is also an error, because a user in
its directory intends that platform.

A home belongs to the directory that it was configured from. Another directory with the same `platform:` has no home
until it gets its own or takes this one over (`home_for`). Likewise, changing `platform:` while the platform is running
does not create a second home unless the user asks for one.
"""

import os
import shlex
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import ModuleType
lazy from difflib import get_close_matches

from headworks.config.reading import locate
from headworks.config.reading import platform_name as naming
from headworks.config.reading.applied_from import AppliedFrom, applied_from, as_typed, is_same
from headworks.errors import Denied, Error, NotFound, Refused, Unavailable
from headworks.home import Layout
from headworks.native.accounts import effective_uid
lazy from headworks.client.store_file import stored_units
lazy from headworks.host.processes import running_pid
lazy from headworks.model.limits import NAME
lazy from headworks.nodes.identity import Identity, load

LISTED_MAX = 8  # platforms listed in an error
SERVICE = Path("/var/lib/headworks")  # the home of the machine's service, if it has one
OTHER_DIRECTORY = "other_folder"  # error code for a home that belongs to another directory


class SelectionError(Refused):
    """The user has to select a platform. Over SSH, `--home NAME` would select a local one, so `remote_hint` applies."""

    def __init__(self, message: str, *, hint: str, remote_hint: str) -> None:
        super().__init__(message, hint=hint)
        self.remote_hint = remote_hint


def find_home(given: str | None = None, *, folder: Path | None = None, env: Mapping[str, str] | None = None) -> Path:
    """Select the home. Raises Refused, listing the platforms, if the choice is ambiguous."""
    env = os.environ if env is None else env
    if word := given or env.get("HEADWORKS_HOME"):
        return home_named(word, env)
    if node := env.get("HEADWORKS_NODE"):
        return home_with_node(node, env, folder)
    file = file_above(folder or here())
    if file is not None:
        return home_for(naming.name_of_platform([file]), file.parent, env)
    homes = known_homes(env)
    running = [home for home in homes if is_running(home)]
    for candidates in (running, homes):
        if len(candidates) == 1:
            return candidates[0]
    if not homes:
        _check_service_access()
        raise SelectionError(
            "cannot select a platform: none exists yet",
            hint="create one with `hw init DIRECTORY` and start it with `hw up DIRECTORY`\n"
            "to set a secret before the first start, add `--home PLATFORM`",
            remote_hint="start one with `hw up DIRECTORY`\n"
            "to set a secret before the first start, add `--home ssh://HOST/PLATFORM` with its `platform:` name",
        )
    listed = [f"  {name_of(home, env)}  ({'running' if home in running else 'stopped'})" for home in homes]
    more = [f"  … and {len(listed) - LISTED_MAX} more: `hw ls`"] if len(listed) > LISTED_MAX else []
    raise SelectionError(
        "cannot select a platform: several exist",
        hint="\n".join(
            ["change to the directory of its platform.yaml, or select one with --home:", *listed[:LISTED_MAX], *more]
        ),
        remote_hint="\n".join(["select one with `--home ssh://HOST/PLATFORM`:", *listed]),
    )


def _check_service_access() -> None:
    if SERVICE.is_dir() and not os.access(SERVICE, os.X_OK):
        text = "cannot use the platform of this machine: it belongs to another user"
        raise Denied(text, hint="run the command as root: sudo hw …")


def home_named(word: str, env: Mapping[str, str] | None = None) -> Path:
    """Resolve a value of `--home` or HEADWORKS_HOME: the path of a home, or the name of a platform in ~/.headworks."""
    if word.startswith("ssh://"):
        raise Refused("cannot use an SSH address here", hint="run `hw --home ssh://HOST COMMAND` in a shell")
    return Path(word).expanduser().absolute() if is_path(word, env) else home_of(word, env)


def is_path(word: str, env: Mapping[str, str] | None = None) -> bool:
    """Whether a `--home` value is a path rather than a platform name.

    Anything with a slash is a path. So is an existing file or directory, unless only the platform of that name is a
    home, or it is a configuration directory that has never been a home.
    """
    if os.path.dirname(word) or word.startswith("~") or word in (".", ".."):
        return True
    if locate.file_in(word):
        return os.path.isdir(Path(word, Layout.BOOT_FOLDER))
    return Path(word).exists() and (_is_home(Path(word)) or not _is_home(home_of(word, env)))


def home_with_node(node: str, env: Mapping[str, str] | None = None, folder: Path | None = None) -> Path:
    """The local home of the named node. If several platforms have one, prefer the platform configured in `folder`."""
    homes = {home: identity for home in known_homes(env) if (identity := _load_identity(home)) is not None}
    matches = [home for home, identity in homes.items() if identity.name == node]
    if len(matches) > 1 and (file := file_above(folder or here())) is not None:
        matches = [home for home in matches if homes[home].platform == naming.platform_name(file)] or matches
    if len(matches) == 1:
        return matches[0]
    if matches:
        listing = ", ".join(name_of(home, env) for home in matches)
        raise Refused(
            f"cannot select node {node}: several platforms have a node with this name",
            hint=f"use --home with {listing}",
        )
    listing = ", ".join(identity.name for identity in homes.values()) or "none"
    raise NotFound(f"cannot find the node {node} on this machine", hint=f"local nodes: {listing}", code="no_such_node")


def home_for_node(platform: str, node: str, env: Mapping[str, str] | None = None) -> Path:
    """The home for a new node of a platform.

    This is the default home, or `PLATFORM.NODE` if the default holds another node and a name is given. On a server set
    up by boot.sh, the default is the service's home.
    """
    default = home_of(platform, env)
    if not default.exists():
        if not known_homes(env):
            _check_service_access()
        default = SERVICE if _is_home(SERVICE) else default
    identity = _load_identity(default)
    return default if identity is None or node in ("", identity.name) else home_of(f"{platform}.{node}", env)


def _load_identity(home: Path) -> Identity | None:
    """The home's node identity, or None if it is not in a cluster."""
    try:
        return load(home)
    except Error:
        return None


def home_of(platform: str, env: Mapping[str, str] | None = None) -> Path:
    """The default home for a platform of this name."""
    return platforms_folder(env) / platform


def home_for(platform: str, folder: str | Path, env: Mapping[str, str] | None = None, *, move: bool = False) -> Path:
    """The home of the platform configured in `folder`.

    Raises Refused if the default home belongs to another directory, or if this directory's platform is running under a
    former name. With `move`, that home is returned instead, to be taken over or renamed.
    """
    default = home_of(platform, env)
    if not default.exists() and _is_home(SERVICE) and shown_name(SERVICE) == platform:
        default = SERVICE
    owner = applied_from(default)
    is_own, is_taken = _belongs_to(owner, folder), bool(owner.layers)
    if move and is_taken and not is_own:
        return default
    own = (
        [default]
        if is_own
        else [home for home in _homes_named(platform, env) if _belongs_to(applied_from(home), folder)]
    )
    if len(own) > 1:
        listing = ", ".join(name_of(home, env) for home in own)
        raise Refused(f"cannot select a platform: several belong to {folder}", hint=f"use --home with {listing}")
    if own and is_running(own[0]):
        return own[0]
    former = former_homes(platform, folder, env)
    running = [home for home in former if is_running(home)]
    if move and not own and len(running or former) == 1:
        return (running or former)[0]
    if len(running) == 1 and not own and _is_placeholder(running[0]):
        return running[0]
    if running:
        raise _renamed_error(running, platform, folder, env)
    if own:
        return own[0]
    check_directory(default, folder, env)
    return default


def former_homes(platform: str, folder: str | Path, env: Mapping[str, str] | None = None) -> list[Path]:
    """The homes that were configured from this directory when the same files had a different `platform:`."""
    return [
        home for home in known_homes(env) if _belongs_to(applied_from(home), folder) and _is_renamed_to(home, platform)
    ]


def _is_renamed_to(home: Path, platform: str) -> bool:
    """Whether this home's configuration files have since renamed its platform to `platform`."""
    if shown_name(home) == platform:
        return False
    try:
        return naming.name_of_platform(applied_from(home).layers) == platform
    except Error, IndexError:  # the files are missing or invalid
        return False


def _is_placeholder(home: Path) -> bool:
    """Whether this is the empty platform that boot.sh starts on a standalone server. It is renamed without `--move`."""
    is_default = home == SERVICE and shown_name(home) == "headworks"
    return is_default and _load_identity(home) is None and not stored_units(home)


def _renamed_error(running: list[Path], platform: str, directory: str | Path, env: Mapping[str, str] | None) -> Refused:
    """The error for a directory whose platform is still running under its former name."""
    path, name = _as_argument(directory), name_of(running[0], env)
    is_free = len(running) == 1 and not applied_from(home_of(platform, env)).layers
    options = [
        f"`hw up {path} --move` renames {shown_name(running[0])} and keeps its history and topics" if is_free else "",
        f"`hw --home {name} down` stops it; then `hw up {path}` starts {platform} with a separate history",
        f"`hw up {path} --home {platform}` starts {platform} alongside it",
    ]
    return Refused(
        f"cannot use the platform {platform} in {directory}: it was previously named "
        f"{' and '.join(shown_name(home) for home in running)}, and {name} is still running",
        hint="\n".join(filter(None, options)),
        code=OTHER_DIRECTORY,
    )


def check_directory(home: Path, folder: str | Path, env: Mapping[str, str] | None = None) -> None:
    """Raise Refused if the home belongs to another directory, since applying this one would stop its units."""
    owner = applied_from(home)
    if not owner.is_there or _belongs_to(owner, folder):
        return
    path, name = _as_argument(folder), name_of(home, env)
    alternative = _free_name(Path(folder).name or name, name, env)
    raise Refused(
        f"cannot use the platform {name} in {folder}: it belongs to {owner.folder}",
        hint=f"`hw up {path} --home {alternative}` starts a separate platform\n`hw up {path} --move` moves {name} to "
        f"this directory and shows the changes\n`hw --home {name} ps` shows the platform in {owner.folder}",
        code=OTHER_DIRECTORY,
    )


def check_platform(home: Path, platform: str, *, move: bool = False) -> None:
    """Raise Refused if the home holds another platform, since applying this one would stop all its units.

    With `move`, a rename made in the home's own configuration files is allowed.
    """
    current = _platform_in(home)
    if not current or current == platform:
        return
    is_renamed = _is_renamed_to(home, platform)
    if is_renamed and (move or _is_placeholder(home)):
        return
    if is_renamed:
        hint = f"use --move to rename {current}"
    elif not (home / Layout.PLATFORM_NAME).exists():
        hint = "that home is a cluster node; unset HEADWORKS_HOME or omit --home to use a separate home directory"
    else:
        hint = (
            "unset HEADWORKS_HOME or omit --home to use a separate home directory, or set it to another directory; "
            f"to rename {current}, remove {home}/{Layout.PLATFORM_NAME} first"
        )
    raise SelectionError(
        f"cannot apply the platform {platform} to {home}: this is the home of the platform {current}",
        hint=hint,
        remote_hint=f"write `platform: {current}`, or start a separate platform with `--home ssh://HOST/{platform}`",
    )


def shown_name(home: Path) -> str:
    """The platform's display name: the configured one, or the home's name until a configuration is applied."""
    return _platform_in(home) or home.name


def _platform_in(home: Path) -> str:
    """The name of the platform that was applied to a home, or that it is a node of."""
    try:
        return (home / Layout.PLATFORM_NAME).read_text().strip()
    except OSError:
        identity = _load_identity(home)
        return identity.platform if identity is not None else ""


def label(home: Path, env: Mapping[str, str] | None = None) -> str:
    """A label that distinguishes this platform: its `--home` name, plus the configured name if that differs.

    A home outside ~/.headworks shows only the configured name.
    """
    name = shown_name(home)
    return name if home.parent != platforms_folder(env) or home.name == name else f"{home.name} (platform: {name})"


def name_of(home: Path, env: Mapping[str, str] | None = None) -> str:
    """The `--home` value for this home: its name in ~/.headworks, or else its path."""
    return home.name if home.parent == platforms_folder(env) else str(home)


def platforms_folder(env: Mapping[str, str] | None = None) -> Path:
    """The directory that holds this user's homes."""
    env = os.environ if env is None else env
    return Path(env.get("HOME") or os.path.expanduser("~")) / ".headworks"


def known_homes(env: Mapping[str, str] | None = None) -> list[Path]:
    """This user's homes, including the service's. If root has none, those of the user who ran `sudo`."""
    env = os.environ if env is None else env
    homes = [*_homes_in(platforms_folder(env)), *([SERVICE] if _is_home(SERVICE) else [])]
    if homes or effective_uid() or "SUDO_USER" not in env:
        return homes
    return _homes_in(Path(os.path.expanduser(f"~{env['SUDO_USER']}"), ".headworks"))


def _homes_in(directory: Path) -> list[Path]:
    """Omits the homes that `hw restore --replace` has set aside."""
    entries = sorted(directory.iterdir()) if os.access(directory, os.R_OK) else []
    return [entry for entry in entries if _is_home(entry) and not entry.match(".*.replaced-*")]


def _is_home(directory: Path) -> bool:
    return os.path.isdir(directory / Layout.RUNTIME)  # false if this user has no access


def is_running(home: Path) -> bool:
    """Whether the home's boot process is running."""
    return running_pid(home / Layout.BOOT_PID) is not None


def command(home: Path, env: Mapping[str, str] | None = None) -> str:
    """The `hw` command that selects this home from here, with `--home` only if it is needed."""
    try:
        is_selected = find_home(env=env) == home
    except Error:
        is_selected = False
    return "hw" if is_selected else f"hw --home {shlex.quote(name_of(home, env))}"


def not_running(home: Path, env: Mapping[str, str] | None = None) -> Unavailable:
    """The error for a home in which nothing is running.

    A platform that does not exist is treated as a misspelt name, unless the nearest platform.yaml defines it.
    """
    name = label(home, env)
    if _is_home(home):
        return Unavailable(
            f"cannot reach the platform {name}: it is not running",
            hint=f"start it with `{command(home, env)} up`",
            unsent=True,
        )
    if home.parent != platforms_folder(env):
        text, suggestion = f"cannot reach the platform: none exists in {home}", ""
    else:
        file = file_above(here())
        if file is not None and naming.platform_name(file) == name:
            text = f"cannot reach the platform {name}: it was never started"
            return Unavailable(text, hint="start it with `hw up`", unsent=True)
        text = f"cannot reach the platform {name}: no such platform"
        suggestion = _suggestion(name, env)
    return Unavailable(text, hint=f"{suggestion}`hw ls` lists your platforms", unsent=True)


def _suggestion(name: str, env: Mapping[str, str] | None) -> str:
    similar = get_close_matches(name, [name_of(home, env) for home in known_homes(env)], n=2, cutoff=0.5)
    return f"did you mean {' or '.join(similar)}? " if similar else ""


def _as_argument(directory: str | Path) -> str:
    try:
        return shlex.quote(os.path.relpath(directory, here()))
    except ValueError:  # on another drive
        return f'"{directory}"'


def here() -> Path:
    """The logical working directory, with symlinks unresolved."""
    return Path(as_typed("."))


def file_above(folder: Path) -> Path | None:
    """The nearest platform.yaml in or above `folder`, searching the logical path first and then the resolved one."""
    resolved = folder.resolve()
    files = (locate.file_in(directory) for directory in dict.fromkeys((folder, *folder.parents, *resolved.parents)))
    return next((Path(file) for file in files if file is not None), None)


def platform_name(file: Path) -> str | None:
    """The platform name that a file declares, or None."""
    return naming.platform_name(file) or None


def _homes_named(platform: str, env: Mapping[str, str] | None) -> Iterator[Path]:
    return (home for home in known_homes(env) if shown_name(home) == platform)


def _belongs_to(owner: AppliedFrom, directory: str | Path) -> bool:
    """Whether a home was configured from this directory, even if it has since been renamed."""
    names = {owner.folder, *(os.path.dirname(layer) for layer in owner.layers[:1])}
    return (
        str(directory) in names or any(is_same(name, directory) for name in names) or _is_next_release(owner, directory)
    )


def _is_next_release(owner: AppliedFrom, directory: str | Path) -> bool:
    """Older versions recorded only the target of a `current` symlink. Accept the link if it now points to a sibling."""
    target = os.path.realpath(directory)
    old_parent, new_parent = os.path.dirname(owner.folder), os.path.dirname(target)
    return bool(owner.folder) and not owner.led_to and target != str(directory) and is_same(old_parent, new_parent)


def _free_name(preferred: str, taken: str, env: Mapping[str, str] | None) -> str:
    """An unused name for a new home, which `--home` would not mistake for a path."""
    names = [preferred, *(f"{taken}-{number}" for number in range(2, 100))]
    free = (name for name in names if NAME.fullmatch(name) and not is_path(name, env))
    return next((name for name in free if not home_of(name, env).exists()), "OTHERNAME")


class _CallableModule(ModuleType):
    """Programs use `headworks.client.find_home` both as this module and as its function."""

    __call__ = staticmethod(find_home)


sys.modules[__name__].__class__ = _CallableModule
