"""Finds the home directory of the platform that a command or program means.

One rule for all commands and programs; what decides first counts:

1. `--home` or `HEADWORKS_HOME`: a path, or the name of a platform in ~/.headworks
2. `--node` or `HEADWORKS_NODE`: the home that is this node, if the machine has several
3. the platform.yaml of this folder or one above: the home that belongs to its folder, else the one that its `platform:`
   names
4. the only platform that runs
5. the only platform there is

When none of these decides, the error lists what there is. A platform.yaml that cannot be read is an error too: a user
beside one means its platform.

A home belongs to the folder that it was configured from. Another folder whose `platform:` is the same has no home until
it gets one of its own, or takes this one (`home_for`). A folder whose `platform:` was changed while its platform runs
gets no second one either, unless the user asks for it.
"""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING

from headworks.config.reading import locate
from headworks.config.reading import platform_name as naming
from headworks.config.reading.applied_from import AppliedFrom, applied_from, as_typed, is_same
from headworks.errors import Denied, Error, NotFound, Refused, Unavailable
from headworks.home import Layout

if TYPE_CHECKING:
    from headworks.nodes.identity import Identity

LISTED_MAX = 8  # platforms in an error
SERVICE = Path("/var/lib/headworks")  # the home of the machine's service, if it has one
OTHER_FOLDER = "other_folder"  # code of the error when a home belongs to another folder


def find_home(given: str | None = None, *, folder: Path | None = None, env: Mapping[str, str] | None = None) -> Path:
    """The home that is meant. Raises Refused, with the list of platforms, when that is not clear."""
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
    for some in (running, homes):
        if len(some) == 1:
            return some[0]
    if not homes:
        _check_service_access()
        raise Refused(
            "cannot select a platform: none exists yet",
            hint="create one with `hw init DIRECTORY` and start it with `hw up DIRECTORY`",
        )
    listed = [f"  {name_of(home, env)}  ({'running' if home in running else 'stopped'})" for home in homes]
    more = [f"  … and {len(listed) - LISTED_MAX} more: `hw ls`"] if len(listed) > LISTED_MAX else []
    raise Refused(
        "cannot select a platform: several exist",
        hint="\n".join(
            ["change to the directory of its platform.yaml, or select one with --home:", *listed[:LISTED_MAX], *more]
        ),
    )


def _check_service_access() -> None:
    if SERVICE.is_dir() and not os.access(SERVICE, os.X_OK):
        text = "cannot use the platform of this machine: it belongs to another user"
        raise Denied(text, hint="run the command as root: sudo hw …")


def home_named(word: str, env: Mapping[str, str] | None = None) -> Path:
    """What `--home` and HEADWORKS_HOME mean: the path of a home, or the name of a platform in ~/.headworks."""
    return Path(word).expanduser().absolute() if is_path(word, env) else home_of(word, env)


def is_path(word: str, env: Mapping[str, str] | None = None) -> bool:
    """Whether such a word is a path: one with a slash is. So is what exists, unless only a platform of that name is a
    home, or it is a configuration directory that has never been a home.
    """
    if "/" in word or word.startswith("~") or word in (".", ".."):
        return True
    if locate.file_in(word):
        return os.path.isdir(Path(word, Layout.BOOT_FOLDER))
    return Path(word).exists() and (_is_home(Path(word)) or not _is_home(home_of(word, env)))


def home_with_node(node: str, env: Mapping[str, str] | None = None, folder: Path | None = None) -> Path:
    """The home on this machine that is the node of this name: of the platform that this folder describes, if several
    platforms have one.
    """
    homes = {home: own for home in known_homes(env) if (own := _node_in(home)) is not None}
    found = [home for home, own in homes.items() if own.name == node]
    if len(found) > 1 and (file := file_above(folder or here())) is not None:
        found = [home for home in found if homes[home].platform == naming.platform_name(file)] or found
    if len(found) == 1:
        return found[0]
    if found:
        named = ", ".join(name_of(home, env) for home in found)
        raise Refused(
            f"cannot select node {node}: several platforms have a node with this name", hint=f"use --home with {named}"
        )
    named = ", ".join(own.name for own in homes.values()) or "none"
    raise NotFound(f"cannot find the node {node} on this machine", hint=f"local nodes: {named}", code="no_such_node")


def home_for_node(platform: str, node: str, env: Mapping[str, str] | None = None) -> Path:
    """The home for a new node of a platform: the usual one, or if that is another node, one with the name of both.
    Without a name it is the usual one in any case. On a server that boot.sh has set up, that is the service's home.
    """
    usual = home_of(platform, env)
    if not usual.exists():
        if not known_homes(env):
            _check_service_access()
        usual = SERVICE if _is_home(SERVICE) else usual
    own = _node_in(usual)
    return usual if own is None or node in ("", own.name) else home_of(f"{platform}.{node}", env)


def _node_in(home: Path) -> Identity | None:
    """Which node a home is, if its platform has several."""
    from headworks.nodes.identity import load

    try:
        return load(home)
    except Error:
        return None


def home_of(platform: str, env: Mapping[str, str] | None = None) -> Path:
    """Where a platform of this name lives unless the user names another place."""
    return platforms_folder(env) / platform


def home_for(platform: str, folder: str | Path, env: Mapping[str, str] | None = None, *, move: bool = False) -> Path:
    """The home of the platform that is described in a folder. Raises Refused when the one that its name stands for
    belongs to another folder, unless that is to `move` here; and when the folder's platform runs under a former name,
    unless `move` gives it the new one.
    """
    usual = home_of(platform, env)
    if not usual.exists() and _is_home(SERVICE) and shown_name(SERVICE) == platform:
        usual = SERVICE
    owner = applied_from(usual)
    is_own, is_taken = _belongs(owner, folder), bool(owner.layers)
    if move and is_taken and not is_own:
        return usual
    own = [usual] if is_own else [home for home in _namesakes(platform, env) if _belongs(applied_from(home), folder)]
    if len(own) > 1:
        named = ", ".join(name_of(home, env) for home in own)
        raise Refused(f"cannot select a platform: several belong to {folder}", hint=f"use --home with {named}")
    if own and is_running(own[0]):
        return own[0]
    former = former_homes(platform, folder, env)
    running = [home for home in former if is_running(home)]
    if move and not own and len(running or former) == 1:
        return (running or former)[0]
    if running:
        raise _renamed(running, platform, folder, env)
    if own:
        return own[0]
    check_folder(usual, folder, env)
    return usual


def former_homes(platform: str, folder: str | Path, env: Mapping[str, str] | None = None) -> list[Path]:
    """The homes that were configured from this folder when the same files had another `platform:`."""
    return [home for home in known_homes(env) if _belongs(applied_from(home), folder) and _takes_name(home, platform)]


def _takes_name(home: Path, platform: str) -> bool:
    """Whether the files that this home was configured from call its platform so now, and did not before."""
    if shown_name(home) == platform:
        return False
    try:
        return naming.name_of_platform(applied_from(home).layers) == platform
    except (Error, IndexError):  # they are gone, or have a mistake
        return False


def _renamed(running: list[Path], platform: str, folder: str | Path, env: Mapping[str, str] | None) -> Refused:
    """The error when these homes run what the folder described before its `platform:` was changed."""
    path, name = shlex.quote(os.path.relpath(folder, here())), name_of(running[0], env)
    is_free = len(running) == 1 and not applied_from(home_of(platform, env)).layers
    ways = [
        f"`hw up {path} --move` renames {name} and keeps its history and topics" if is_free else "",
        f"`hw --home {name} down` stops it; then `hw up {path}` starts {platform} with a separate history",
        f"`hw up {path} --home {platform}` starts {platform} alongside it",
    ]
    return Refused(
        f"cannot use the platform {platform} in {folder}: it was previously named "
        f"{' and '.join(shown_name(home) for home in running)}, and {name} is still running",
        hint="\n".join(filter(None, ways)),
        code=OTHER_FOLDER,
    )


def check_folder(home: Path, folder: str | Path, env: Mapping[str, str] | None = None) -> None:
    """Raises Refused when this home belongs to another folder: applying another one would end what runs."""
    owner = applied_from(home)
    if not owner.is_there or _belongs(owner, folder):
        return
    path, name = shlex.quote(os.path.relpath(folder, here())), name_of(home, env)
    beside = _free_name(Path(folder).name or name, name, env)
    raise Refused(
        f"cannot use the platform {name} in {folder}: it belongs to {owner.folder}",
        hint=f"`hw up {path} --home {beside}` starts a separate platform\n`hw up {path} --move` moves {name} to "
        f"this directory and shows the changes\n`hw --home {name} ps` shows the platform in {owner.folder}",
        code=OTHER_FOLDER,
    )


def check_platform(home: Path, platform: str, *, move: bool = False) -> None:
    """Raises Refused when the home is that of another platform: applying this one there would end all that runs. To
    `move` gives it the new name that its own files have.
    """
    present = _platform_in(home)
    if not present or present == platform:
        return
    takes_name = _takes_name(home, platform)
    if move and takes_name:
        return
    if takes_name:
        hint = f"use --move to rename {present}"
    elif not (home / Layout.PLATFORM_NAME).exists():
        hint = "that home is a cluster node; unset HEADWORKS_HOME or omit --home to use a separate home directory"
    else:
        hint = (
            f"unset HEADWORKS_HOME or omit --home to use a separate home directory; to rename {present}, remove "
            f"{home}/{Layout.PLATFORM_NAME} first"
        )
    raise Refused(
        f"cannot apply the platform {platform} to {home}: this is the home of the platform {present}", hint=hint
    )


def shown_name(home: Path) -> str:
    """The platform's name for people: as its configuration says; the folder's until one was applied."""
    return _platform_in(home) or home.name


def _platform_in(home: Path) -> str:
    """The platform that was applied to a home, or that it is a node of."""
    try:
        return (home / Layout.PLATFORM_NAME).read_text().strip()
    except OSError:
        own = _node_in(home)
        return own.platform if own is not None else ""


def label(home: Path, env: Mapping[str, str] | None = None) -> str:
    """How people tell this platform from others: by the name that `--home` takes, with the one in its configuration if
    that differs. A home elsewhere has only the latter.
    """
    name = shown_name(home)
    return name if home.parent != platforms_folder(env) or home.name == name else f"{home.name} (platform: {name})"


def name_of(home: Path, env: Mapping[str, str] | None = None) -> str:
    """What `--home` takes for this home: its name in ~/.headworks, else its path."""
    return home.name if home.parent == platforms_folder(env) else str(home)


def platforms_folder(env: Mapping[str, str] | None = None) -> Path:
    """The folder with all homes of this user."""
    env = os.environ if env is None else env
    return Path(env.get("HOME") or os.path.expanduser("~")) / ".headworks"


def known_homes(env: Mapping[str, str] | None = None) -> list[Path]:
    """All homes of this user, that of the machine's service included. If root has none: those of the user who called
    `sudo`.
    """
    env = os.environ if env is None else env
    homes = [*_homes_in(platforms_folder(env)), *([SERVICE] if _is_home(SERVICE) else [])]
    if homes or os.geteuid() or "SUDO_USER" not in env:
        return homes
    return _homes_in(Path(os.path.expanduser(f"~{env['SUDO_USER']}"), ".headworks"))


def _homes_in(folder: Path) -> list[Path]:
    return [entry for entry in sorted(folder.iterdir()) if _is_home(entry)] if os.access(folder, os.R_OK) else []


def _is_home(folder: Path) -> bool:
    return os.path.isdir(folder / Layout.RUNTIME)  # no, if it is closed to this user


def is_running(home: Path) -> bool:
    """Whether its boot lives."""
    from headworks.host.processes import running_pid

    return running_pid(home / Layout.BOOT_PID) is not None


def command(home: Path, env: Mapping[str, str] | None = None) -> str:
    """How people call `hw` for this home from here: with `--home` when they would reach another one without it."""
    try:
        is_meant = find_home(env=env) == home
    except Error:
        is_meant = False
    return "hw" if is_meant else f"hw --home {shlex.quote(name_of(home, env))}"


def not_running(home: Path, env: Mapping[str, str] | None = None) -> Unavailable:
    """What a command says when nothing runs in this home: a platform that never was is a misspelt name, unless a
    platform.yaml here describes it.
    """
    name = label(home, env)
    if _is_home(home):
        return Unavailable(
            f"cannot reach the platform {name}: it is not running",
            hint=f"start it with `{command(home, env)} up`",
            unsent=True,
        )
    if home.parent != platforms_folder(env):
        text, guess = f"cannot reach the platform: none exists in {home}", ""
    else:
        file = file_above(here())
        if file is not None and naming.platform_name(file) == name:
            text = f"cannot reach the platform {name}: it was never started"
            return Unavailable(text, hint="start it with `hw up`", unsent=True)
        text = f"cannot reach the platform {name}: no such platform"
        guess = _near(name, env)
    return Unavailable(text, hint=f"{guess}`hw ls` lists your platforms", unsent=True)


def _near(name: str, env: Mapping[str, str] | None) -> str:
    from difflib import get_close_matches  # slow to import, needed only when something is wrong

    near = get_close_matches(name, [name_of(home, env) for home in known_homes(env)], n=2, cutoff=0.5)
    return f"did you mean {' or '.join(near)}? " if near else ""


def here() -> Path:
    """The folder of this process, by the names that were typed on the way to it."""
    return Path(as_typed("."))


def file_above(folder: Path) -> Path | None:
    """The platform.yaml of this folder or the nearest one above: above by the names that lead here, else in truth."""
    really = folder.resolve()
    files = (locate.file_in(place) for place in dict.fromkeys((folder, *folder.parents, *really.parents)))
    return next((Path(file) for file in files if file is not None), None)


def platform_name(file: Path) -> str | None:
    """The name of the platform that a file describes; None when it does not say. For programs that call it."""
    return naming.platform_name(file) or None


def _namesakes(platform: str, env: Mapping[str, str] | None) -> Iterator[Path]:
    return (home for home in known_homes(env) if shown_name(home) == platform)


def _belongs(owner: AppliedFrom, folder: str | Path) -> bool:
    """Whether a home was configured from this folder, also if the folder was renamed."""
    names = {owner.folder, *(os.path.dirname(layer) for layer in owner.layers[:1])}
    return str(folder) in names or any(is_same(name, folder) for name in names) or _is_next_release(owner, folder)


def _is_next_release(owner: AppliedFrom, folder: str | Path) -> bool:
    """Older versions remembered only what a link `current` led to. It leads to a neighbour of that now."""
    leads_to = os.path.realpath(folder)
    was_in, is_in = os.path.dirname(owner.folder), os.path.dirname(leads_to)
    return bool(owner.folder) and not owner.led_to and leads_to != str(folder) and is_same(was_in, is_in)


def _free_name(wanted: str, taken: str, env: Mapping[str, str] | None) -> str:
    """A name for one more home that `--home` does not take for a path."""
    from headworks.model.limits import NAME

    names = [wanted, *(f"{taken}-{number}" for number in range(2, 100))]
    free = (name for name in names if NAME.fullmatch(name) and not is_path(name, env))
    return next((name for name in free if not home_of(name, env).exists()), "OTHERNAME")


class _CallableModule(ModuleType):
    """Programs use `headworks.client.find_home` both as this module and as its function."""

    __call__ = staticmethod(find_home)


sys.modules[__name__].__class__ = _CallableModule
