"""The process that sshd starts: `hw --serve-ssh` for an ordinary key, or the forced command of a grant.

A grant's key can only speak the protocol or use Git. Its requested command never reaches a shell.
"""

# ruff: noqa: TID251 (runs on the server)

import os
import re
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, NoReturn

from headworks.cli.context import CliContext
from headworks.cli.main import main, report
from headworks.cli.remote import protocol
from headworks.cli.remote.address import SERVE_OPTION
from headworks.cli.remote.caller import RemoteCaller
from headworks.cli.remote.guard import GuardedCommands
from headworks.cli.remote.relay import CommandRelay
from headworks.client import find_home, grant
from headworks.errors import Denied, Error, Refused
from headworks.exit_codes import Exit
lazy from headworks.cli.remote.git_access import serve_git
lazy from headworks.cli.remote.restricted import RestrictedContext

_HELLO = {"arguments": list, "home": str, "terminals": list, "size": list, "merged": bool, "variables": dict}


def serve_account() -> NoReturn:
    """Serve an administrator who has logged in with an ordinary key."""
    try:
        _serve(None, "", None)
    except Error as error:
        sys.exit(report(error))


def serve_grant(home: Path, credential: str) -> NoReturn:
    """Serve the key of a grant."""
    requested = os.environ.pop("SSH_ORIGINAL_COMMAND", "")
    try:
        identity = grant.identify(home, credential)
        if requested.endswith(f" {SERVE_OPTION}"):
            _serve(home, credential, identity)
        sys.exit(serve_git(home, credential, identity, requested))
    except Error as error:
        sys.exit(report(error))


def _serve(home: Path | None, credential: str, identity: grant.GrantHolder | None) -> NoReturn:
    protocol.write_fully(1, b"\n%s%d\n" % (protocol.GREETING, protocol.VERSION))
    link = protocol.FrameLink(os.fdopen(0, "rb", closefd=False), 1)
    messages = link.messages()
    greeted_at = time.monotonic()
    hello = next(messages, {})
    if hello.get("version") != protocol.VERSION or not all(isinstance(hello.get(k), t) for k, t in _HELLO.items()):
        raise Refused("cannot parse the client's request", hint="install the same version on both machines")
    if home is not None and time.monotonic() - greeted_at > grant.POLL_S:  # the grant may have ended meanwhile
        identity = grant.identify(home, credential)
    scratch = Path(tempfile.mkdtemp(prefix="hw-")).resolve()
    relay = CommandRelay(link, hello, scratch)
    if (pid := os.fork()) == 0:
        name, role, app = (identity.name, identity.role, identity.app) if identity else (_person(hello), "admin", "")
        sys.exit(_run_command(RemoteCaller(name, role, app, home, scratch, relay.enter()), credential, hello))
    try:
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: protocol.in_thread(relay.cut_off))
        if home is not None:
            protocol.in_thread(_end_with_grant, home, credential, relay)
        relay.run(pid, messages)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    os._exit(0)  # a thread is still reading stdin


def _end_with_grant(home: Path, credential: str, relay: CommandRelay) -> None:
    try:
        grant.wait_until_ended(home, credential)
    finally:
        relay.cut_off(is_revoked=True)


def _person(hello: dict[str, Any]) -> str:
    """The client's own claim of its user, with the address that sshd saw."""
    user = re.sub(r"[^\w.-]", "", str(hello.get("user", "")))[:32] or "unknown"
    return f"{user}@{os.environ.get('SSH_CONNECTION', 'ssh').partition(' ')[0]}"


def _run_command(caller: RemoteCaller, credential: str, hello: dict[str, Any]) -> int:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _terminate)
    sys.stdin = os.fdopen(0, errors="surrogateescape", closefd=False)
    sys.stdout = os.fdopen(1, "w", errors="surrogateescape", closefd=False)
    for name in hello["variables"].keys() & protocol.TERMINAL_VARIABLES:
        os.environ[name] = re.sub(r"[^\w.+-]", "", str(hello["variables"][name]))[:64]
    (caller.scratch / "files").mkdir(mode=0o700)
    os.chdir(caller.scratch / "files")
    if caller.home is not None:
        if hello["home"] not in ("", find_home.shown_name(caller.home)) and (
            find_home.home_named(hello["home"]).resolve() != caller.home.resolve()
        ):
            raise Denied("cannot select another platform: your grant is valid only for its own")
        grant.act_as(credential)
    else:
        grant.act_as(grant.shell_user(caller.name))
    if selected := caller.home or hello["home"]:
        os.environ["HEADWORKS_HOME"] = str(selected)
    return main(list(map(str, hello["arguments"])), GuardedCommands(caller), _context_of(caller))


def _context_of(caller: RemoteCaller) -> CliContext:
    if caller.role == "admin":
        administrator = CliContext()
        administrator.is_remote = True
        return administrator
    assert caller.home is not None
    cli = RestrictedContext(caller.home, caller.app)
    cli.redact_streams()
    return cli


def _terminate(*_: object) -> NoReturn:
    """The relay sends both signals, and the second must not interrupt the cleanup."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: None)
    sys.exit(Exit.TERMINATED)
