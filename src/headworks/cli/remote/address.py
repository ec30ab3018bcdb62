"""Recognizes a command for another machine: `--home` or HEADWORKS_HOME is an `ssh://` address or a saved name.

Every command imports this module first, so it imports almost nothing.
"""

import os
import re
from typing import NamedTuple

from headworks.errors import Refused

SCHEME = "ssh://"
SERVE_OPTION = "--serve-ssh"
SAVED_NAME = r"[A-Za-z0-9][\w.-]{0,63}"
LOCAL_COMMANDS = ("init", "ls", "explain", "import", "test", "help", "completion", "version")
LOCAL_SUBCOMMANDS = ("access connect", "access disconnect", "service fetch")
_ADDRESS = (
    r"ssh://(?P<user>\w[\w.@-]*@)?(?P<host>\w[\w.-]*|\[[0-9a-fA-F:.]+\])(:(?P<port>\d{1,5}))?"
    r"(?P<home>/[^?\n]*)?(\?hw=(?P<program>.+))?"
)


class SshAddress(NamedTuple):
    """`home` is the server's `--home`, and `program` a shell command that runs its `hw`. Both may be empty."""

    destination: str
    port: str
    home: str
    program: str


def parse_address(text: str) -> SshAddress:
    """Raises Refused. The error omits the address, which may contain a password."""
    match = re.fullmatch(_ADDRESS, text, re.ASCII)
    if match is None or not 0 < int(match["port"] or 22) < 65536:
        raise Refused("cannot parse the SSH address", hint="write ssh://[USER@]HOST[:PORT][/HOME]")
    home = (match["home"] or "").rstrip("/")
    if home.startswith("/~") or home.count("/") == 1:  # relative to the user's directory, or a platform's name
        home = home[1:]
    return SshAddress(
        (match["user"] or "") + match["host"].strip("[]"), match["port"] or "", home, match["program"] or ""
    )


def client_path(*names: str) -> str:
    """A path in the client's own directory."""
    return os.path.join(os.path.expanduser("~"), ".headworks", ".remote", *names)


def address_of(home: str) -> str:
    """The address behind a value of `--home`; empty for a local platform."""
    if home.startswith(SCHEME):
        return home
    path = client_path("names", home)
    if not os.path.isfile(path) or not re.fullmatch(SAVED_NAME, home):
        return ""
    with open(path, errors="replace") as file:
        return file.read().strip()


def split_home(arguments: list[str]) -> tuple[str, list[str]]:
    """The selected home, and the command line without `--home`."""
    home = os.environ.get("HEADWORKS_HOME", "")
    rest: list[str] = []
    pending = list(arguments)
    while pending and pending[0] != "--" and not (rest[:2] == ["service", "exec"] and rest[2:]):
        word = pending.pop(0)
        if word == "--home" and pending:
            home = pending.pop(0) or home
        elif word.startswith("--home="):
            home = word.partition("=")[2] or home
        else:
            rest.append(word)
    return home, rest + pending


def is_local(arguments: list[str]) -> bool:
    """Whether the command needs no platform."""
    own = arguments[: arguments.index("--")] if "--" in arguments else arguments
    if own[:2] == ["service", "exec"]:
        own = own[:3]
    if not own or own[0] == "--version" or "--help" in own or "-h" in own:
        return True
    if own[0] == "validate":
        return "--offline" in own
    return (own[0] in LOCAL_COMMANDS and "--deployed" not in own) or " ".join(own[:2]) in LOCAL_SUBCOMMANDS
