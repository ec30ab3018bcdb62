"""Serves `git push` and `git fetch` for the key of a grant, in the repositories of the apps that it may deploy."""

# ruff: noqa: TID251 (runs on the server)

import os
import re
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from headworks.cli.remote.protocol import in_thread
from headworks.client import grant
from headworks.client.changes import record_change
from headworks.errors import Denied, NotFound
from headworks.exit_codes import Exit
from headworks.host.forced_command import CREDENTIAL_VARIABLE
from headworks.host.releases.folders import AppFolder
from headworks.model.limits import NAME
from headworks.roles import includes, outside_app


def git_command(home: Path, role: str, own_app: str, requested: str) -> list[str]:
    """The command to run. The client names an app or the path of its repository. Raises Denied or NotFound."""
    match = re.fullmatch(r"git-(receive-pack|upload-pack) '([^']+)'", requested)
    if match is None:
        raise Denied("cannot open a shell with this key", hint="run `hw --home ssh://HOST COMMAND` on your machine")
    if not includes(role, "deployer"):
        raise Denied(f"cannot use Git: it needs the role deployer, and your grant has the role {role}")
    path = Path(match[2])
    is_full_path = path == AppFolder(home, path.parent.name).repository
    app = path.parent.name if is_full_path else match[2].removeprefix("/").removesuffix(".git")
    if own_app and app != own_app:
        raise outside_app("use this repository", own_app)
    if not NAME.fullmatch(app) or not AppFolder(home, app).repository.is_dir():
        raise NotFound("cannot find the repository", hint="an administrator creates it with `hw git-remote APP`")
    return ["git", match[1], str(AppFolder(home, app).repository)]


def serve_git(home: Path, credential: str, identity: grant.GrantHolder, requested: str) -> int:
    """Run Git until it exits or the grant ends."""
    try:
        command = git_command(home, identity.role, identity.app, requested)
    except Denied as error:
        if not requested.startswith("git-upload-pack "):  # a fetch is no change
            push = re.fullmatch(r"git-receive-pack '([^']+)'", requested)
            action, subjects = ("git push", [push[1]]) if push else ("ssh", [])
            record_change(
                home, action, subjects, outcome="refused", error=error.message, by=identity.name, app=identity.app
            )
        raise
    process = subprocess.Popen(command, env={**os.environ, CREDENTIAL_VARIABLE: credential}, start_new_session=True)

    def end_with_grant() -> None:
        grant.wait_until_ended(home, credential)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)

    in_thread(end_with_grant)
    return Exit.DENIED if process.wait() < 0 else process.returncode
