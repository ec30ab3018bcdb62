"""The files that restic needs to reach a repository, which a recovery kit carries: CAs, credentials and SSH keys.

`collect` reads them on the platform's machine, and `Attachments.unpack` provides them on any other.
Read next: `kit.py`.
"""

import os
import re
import shlex
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from headworks.foundation import files
from headworks.foundation.outbound import DIRECT, Outbound
from headworks.foundation.sizes import size

FILE_BYTES_MAX = 512 << 10  # holds a distribution's CA bundle
SSH_S_MAX = 20.0
REPOSITORY = "RESTIC_REPOSITORY"
_REFRESHED_TOKEN = re.compile(rb"^token *=.*$", re.MULTILINE)  # rclone rewrites it


class SshLogin(msgspec.Struct, frozen=True):
    """The login to an SFTP server, as the SSH configuration of the platform's user resolves it."""

    host: str
    port: int
    user: str
    keys: tuple[str, ...]
    known_hosts: str
    host_key_alias: str = ""

    def command(self, directory: Path) -> str:
        """Write the keys, and return the value of restic's option `sftp.command`."""
        files.replace(directory / "known_hosts", self.known_hosts.encode(), durable=False, shared=True)
        options = [f"UserKnownHostsFile={directory}/known_hosts", "StrictHostKeyChecking=yes", "IdentitiesOnly=yes"]
        options += ["BatchMode=yes", "IdentityAgent=none", f"User={self.user}", f"Port={self.port}"]
        options += [f"HostKeyAlias={self.host_key_alias}"] if self.host_key_alias else []
        for number, key in enumerate(self.keys):
            files.replace(directory / f"key-{number}", key.encode(), durable=False, shared=True)
            options.append(f"IdentityFile={directory}/key-{number}")
        return shlex.join(["ssh", "-F", os.devnull, *(f"-o{option}" for option in options), "-s", self.host, "sftp"])


class Attachments(msgspec.Struct, frozen=True, omit_defaults=True):
    """`files` has the content of the files that each variable names. `missing` describes what else a recovery needs."""

    files: dict[str, list[bytes]] = {}
    ssh: SshLogin | None = None
    missing: tuple[str, ...] = ()
    outbound: Outbound = DIRECT

    def __repr__(self) -> str:
        """Omit the secrets."""
        return "Attachments()"

    @property
    def lasting_content(self) -> list[object]:
        """The content that makes a stored kit outdated when it changes."""
        content: list[object] = [
            _REFRESHED_TOKEN.sub(b"", file) for name in sorted(self.files) for file in self.files[name]
        ]
        content += filter(None, (self.outbound.proxy, self.outbound.ca))
        return content + ([self.ssh.host, self.ssh.port, self.ssh.user, self.ssh.keys] if self.ssh else [])

    def unpack(self, directory: Path) -> tuple[dict[str, str], list[str]]:
        """Write the files into a private directory. Returns the variables and options with which restic uses them."""
        directory.mkdir(mode=0o700, exist_ok=True)
        env = {}
        for number, (name, contents) in enumerate(self.files.items()):
            paths = [directory / f"file-{number}-{index}" for index in range(len(contents))]
            for path, content in zip(paths, contents, strict=True):
                files.replace(path, content, durable=False, shared=True)
            env[name] = ",".join(map(str, paths))
        return env, [f"--option=sftp.command={self.ssh.command(directory)}"] if self.ssh else []

    def absent_from(self, other: Attachments) -> Attachments:
        """Those that the other lacks."""
        absent = {name: contents for name, contents in self.files.items() if name not in other.files}
        return Attachments(absent, None if other.ssh else self.ssh)


def collect(env: Mapping[str, str], base: Mapping[str, str], inherited: Attachments) -> Attachments:
    """Read the files for restic's variables `env`. `base` has PATH and HOME. `inherited` stands in for absent files."""
    contents, missing = {}, []
    for name, paths in _named_files(_default_files(env, base["HOME"]) | dict(env)):
        try:
            if any(os.path.getsize(path) > FILE_BYTES_MAX for path in paths):
                missing.append(f"the file in {name}, which is larger than {size(FILE_BYTES_MAX)}")
            else:
                contents[name] = [Path(path).read_bytes() for path in paths]
        except OSError as error:
            missing.append(f"the file in {name}, which cannot be read ({error.strerror})")
    if "RESTIC_PASSWORD_COMMAND" in env:
        missing.append("the program in RESTIC_PASSWORD_COMMAND")
    login = None
    if env[REPOSITORY].startswith("sftp:"):
        found = _ssh_login(env[REPOSITORY], {**base, **env})
        if isinstance(found, SshLogin):
            login = found
        elif inherited.ssh is None:
            missing.append(f"SSH access to the server, because {found}")
    return Attachments(inherited.files | contents, login or inherited.ssh, tuple(missing))


def _default_files(env: Mapping[str, str], home: str) -> dict[str, str]:
    """The variables that stand for the files which the backends read from the user's home directory."""
    scheme = env[REPOSITORY].partition(":")[0]
    if scheme == "rclone":
        return {"RCLONE_CONFIG": f"{home}/.config/rclone/rclone.conf"}
    if scheme == "s3" and "AWS_ACCESS_KEY_ID" not in env:
        return {"AWS_SHARED_CREDENTIALS_FILE": f"{home}/.aws/credentials"}
    if scheme == "gs":
        return {"GOOGLE_APPLICATION_CREDENTIALS": f"{home}/.config/gcloud/application_default_credentials.json"}
    return {}


def _named_files(env: Mapping[str, str]) -> Iterator[tuple[str, list[str]]]:
    for name, value in env.items():
        paths = value.split(",") if name == "RESTIC_CACERT" else [value]
        is_setting = name not in (REPOSITORY, "RESTIC_PASSWORD", "RESTIC_PASSWORD_COMMAND")
        if is_setting and all(os.path.isabs(path) and os.path.isfile(path) for path in paths):
            yield name, paths


def _ssh_login(repository: str, env: Mapping[str, str]) -> SshLogin | str:
    """Returns the reason if the login cannot be embedded."""
    settings: dict[str, list[str]] = {}
    for line in _output(["ssh", "-G", *_destination(repository)], env).splitlines():
        name, _, value = line.partition(" ")
        settings.setdefault(name, []).append(value)
    if not settings.keys() >= {"hostname", "port", "user"}:
        return "`ssh -G` cannot resolve its address"
    if "proxyjump" in settings or "proxycommand" in settings:
        return "it is behind a jump host"
    host, port, alias = settings["hostname"][0], int(settings["port"][0]), settings.get("hostkeyalias", [""])[0]
    paths = [os.path.expanduser(path) for path in settings.get("identityfile", ())]
    keys = [Path(path).read_text() for path in paths if _output(["ssh-keygen", "-y", "-P", "", "-f", path], env)]
    if not keys:
        return "the platform's user has no key file without a passphrase"
    known_as = alias or (host if port == 22 else f"[{host}]:{port}")
    lists = " ".join((*settings.get("userknownhostsfile", ()), *settings.get("globalknownhostsfile", ()))).split()
    known = "".join(_output(["ssh-keygen", "-F", known_as, "-f", os.path.expanduser(path)], env) for path in lists)
    if not known:
        return "its host key is not in known_hosts"
    return SshLogin(host, port, settings["user"][0], tuple(keys), known, alias)


def _destination(repository: str) -> list[str]:
    """The arguments of ssh for `sftp:USER@HOST:PATH` or `sftp://USER@HOST:PORT/PATH`."""
    if not repository.startswith("sftp://"):
        return ["--", repository.split(":")[1]]
    try:
        url = urlsplit(repository)
        port = ["-p", str(url.port)] if url.port else []
    except ValueError:
        return []
    return [*port, *(["-l", url.username] if url.username else []), "--", url.hostname or ""]


def _output(command: list[str], env: Mapping[str, str]) -> str:
    """Empty if the command fails."""
    if "-f" in command and not os.path.isfile(command[-1]):
        return ""
    try:
        return subprocess.run(
            command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=SSH_S_MAX, check=True
        ).stdout
    except OSError, subprocess.SubprocessError:
        return ""
