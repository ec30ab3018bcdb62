"""Shares one SSH connection between consecutive commands that would log in with the same keys.

A connection keeps the role of the key that opened it. Its name is therefore a digest of the effective settings of
`ssh`, the contents of its key files and the keys of its agent. If any of these is unknown, nothing is shared.
"""

import os
import re
import subprocess
from contextlib import suppress
lazy from hashlib import blake2b

from headworks.cli.remote.address import client_path
from headworks.native.terminals import HAS_SSH_MULTIPLEXING
lazy from headworks.native.accounts import account_of, effective_uid

SOCKET_PATH_MAX = 86  # `ssh` appends 17 characters, and macOS allows 103
IDLE_S = 60
QUERY_S = 5.0
NO_SHARING = ("-oControlPath=none",)  # a path from ~/.ssh/config would not distinguish keys either
KEY_SETTINGS = ("identityfile", "certificatefile")
KEY_SUFFIXES = ("", ".pub", "-cert.pub")
TOKEN_SETTINGS = {"%h": "hostname", "%n": "host", "%p": "port", "%r": "user"}


class UnknownKeys(Exception):
    """The keys that `ssh` would offer cannot be determined."""


def sharing_options(ssh: list[str], destination: str) -> list[str]:
    """The options that reuse a connection, or prevent that."""
    if not HAS_SSH_MULTIPLEXING:
        return []
    try:
        path = client_path(_login_digest(ssh, destination))
    except UnknownKeys, OSError, KeyError, subprocess.TimeoutExpired:  # KeyError: the user has no account
        return list(NO_SHARING)
    with suppress(OSError):
        os.makedirs(client_path(), mode=0o700, exist_ok=True)
    is_valid = len(path) <= SOCKET_PATH_MAX and re.fullmatch(r"[\w/.@-]+", path, re.ASCII)
    if not is_valid or not os.access(client_path(), os.W_OK):
        return list(NO_SHARING)
    return ["-oControlMaster=auto", f"-oControlPath={path}", f"-oControlPersist={IDLE_S}"]


def _login_digest(ssh: list[str], destination: str) -> str:
    lines = _output([*ssh, "-G", destination]).splitlines()
    pairs = [(name, value) for name, _, value in (line.partition(" ") for line in lines)]
    settings = dict(pairs)
    if "hostname" not in settings or settings.get("pkcs11provider", "none") != "none":
        raise UnknownKeys
    paths = [_expand_path(value, settings) for name, value in pairs if name in KEY_SETTINGS]
    keys = [_read_key(path + suffix) for path in paths for suffix in KEY_SUFFIXES]
    login = (ssh, destination, lines, keys, _agent_keys(settings))
    return blake2b(repr(login).encode(), digest_size=8).hexdigest()


def _expand_path(path: str, settings: dict[str, str]) -> str:
    """Expand a path as `ssh` does, which takes the home directory from the account and ignores `$HOME`."""
    account = account_of(effective_uid())
    tokens = {token: settings[name] for token, name in TOKEN_SETTINGS.items() if name in settings}
    tokens |= {"%%": "%", "%u": account.pw_name, "%d": account.pw_dir}

    def expand(match: re.Match[str]) -> str:
        value = os.environ.get(match["variable"]) if match["variable"] else tokens.get(match[0])
        if value is None:
            raise UnknownKeys
        return value

    if path.startswith("~/"):
        path = account.pw_dir + path[1:]
    return re.sub(r"%.|\$\{(?P<variable>[^}]+)\}", expand, os.path.expanduser(path))


def _read_key(path: str) -> bytes:
    if not os.path.exists(path) or path == os.devnull:
        return b""
    if not os.path.isfile(path):  # reading a pipe would consume the key
        raise UnknownKeys
    with open(path, "rb") as file:
        return file.read()


def _agent_keys(settings: dict[str, str]) -> str:
    """The public keys of the agent, in the order in which it offers them."""
    agent = settings.get("identityagent", "SSH_AUTH_SOCK")
    if agent == "none":
        return ""
    if variable := re.fullmatch(r"\$(\w+)|(SSH_AUTH_SOCK)", agent):
        socket = os.environ.get(variable[1] or variable[2], "")
    else:
        socket = _expand_path(agent, settings)
    if not os.path.exists(socket):
        return ""
    listing = _output(["ssh-add", "-L"], SSH_AUTH_SOCK=socket)  # an empty agent prints a sentence
    if not listing:
        raise UnknownKeys
    return listing


def _output(command: list[str], **variables: str) -> str:
    environment = {**os.environ, **variables}
    result = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, env=environment, timeout=QUERY_S, check=False
    )
    return os.fsdecode(result.stdout)
