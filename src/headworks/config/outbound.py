"""The `outbound:` setting of a home, for every process that connects to other machines.

The system process copies the applied setting to a file, which stages and commands read for each new connection. A
change or a rotated password therefore needs no restart. The file refers to secrets but contains none.

Read next: `foundation/outbound.py`.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from headworks.config.secrets import expand_url
from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.foundation.outbound import BUNDLE_PATTERN, Outbound
from headworks.home import Layout
from headworks.model.specs import OutboundSettings

PROXY_SYNTAX = "write http://HOST:PORT, or http://USER:${secret:NAME}@HOST:PORT"
_pending = ContextVar[OutboundSettings | None]("pending_outbound", default=None)


def read_outbound(home: str | Path) -> Outbound:
    """The current setting of a home. The other nodes of its cluster are exceptions."""
    settings = _pending.get() or stored_outbound(Path(home))
    if not settings.proxy:
        return Outbound(ca=settings.ca)
    no_proxy = (*settings.no_proxy, *_node_hosts(Path(home)))
    try:
        proxy = expand_url(str(home), settings.proxy)
    except Refused as error:
        return Outbound("", no_proxy, settings.ca, error.message)
    if not is_proxy_url(proxy):
        return Outbound("", no_proxy, settings.ca, f"its secret does not give a valid URL; {PROXY_SYNTAX}")
    return Outbound(proxy, no_proxy, settings.ca)


def outbound_variables(home: str | Path, environment: Mapping[str, str]) -> dict[str, str]:
    """The variables to add to the environment of a program that downloads or uploads. Raises Unavailable."""
    outbound = read_outbound(home)
    try:
        directory = _create_directory(Path(home).absolute()) if outbound.ca else Path(home)
    except OSError as error:
        raise Unavailable(f"cannot create {error.filename}: {error.strerror}") from None
    return outbound.variables(environment, directory)


@contextmanager
def pending_outbound(settings: OutboundSettings) -> Iterator[None]:
    """Use the setting of a configuration that is not applied yet, for the downloads that precede it."""
    token = _pending.set(settings)
    try:
        yield
    finally:
        _pending.reset(token)


def stored_outbound(home: Path) -> OutboundSettings:
    """The setting as it is written, with references to secrets."""
    return read_json(home / Layout.OUTBOUND_SETTINGS, OutboundSettings, ignores=OSError) or OutboundSettings()


def store_outbound(home: Path, settings: OutboundSettings) -> None:
    """Publish the applied setting, and delete the bundles of former CAs. Raises OSError."""
    stored = stored_outbound(home)
    if settings == stored:
        return
    directory = _create_directory(home)
    files.replace(home / Layout.OUTBOUND_SETTINGS, msgspec.json.encode(settings), durable=True, mode=0o644)
    if stored.ca not in ("", settings.ca):
        for bundle in directory.glob(BUNDLE_PATTERN):
            bundle.unlink(missing_ok=True)


def is_proxy_url(url: str) -> bool:
    """Whether this is `http://[USER:PASSWORD@]HOST:PORT`. Programs disagree about the default port."""
    try:
        parts = urlsplit(url)
        has_server = bool(parts.hostname and parts.port)
    except ValueError:
        return False
    is_plain = url.isascii() and url.isprintable() and " " not in url
    has_resource = parts.path.strip("/") or parts.query or parts.fragment
    return is_plain and parts.scheme == "http" and has_server and not has_resource


def _create_directory(home: Path) -> Path:
    directory = home / Layout.OUTBOUND
    if not directory.is_dir():
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o755)  # stages and builds may run as other users
    return directory


def _node_hosts(home: Path) -> list[str]:
    with suppress(OSError, ValueError, LookupError):
        members = msgspec.json.decode((home / Layout.NODE_MEMBERS).read_bytes())
        hosts = (urlsplit(f"//{seen['member']['address']}").hostname for seen in members.values())
        return sorted({host for host in hosts if host})
    return []
