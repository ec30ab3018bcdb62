"""Makes sure that nginx is available before a configuration with `proxy:` is applied or deployed."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from headworks.errors import NotFound, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.specs import UnitSpec
lazy from headworks.nodes.nginx import http_binary
lazy from headworks.operations.services.packages import install

NGINX_PACKAGES = ("nginx",)


def uses_proxy(units: Iterable[UnitSpec]) -> bool:
    """Whether one of these units needs nginx."""
    return any(unit.proxy is not None and unit.instance_names() for unit in units)


def has_nginx(home: Path) -> bool:
    """Whether the machine or the home has a suitable nginx."""
    with suppress(NotFound):
        return bool(http_binary(home))
    return False


def ensure_nginx(home: Path, progress: Callable[[str], None]) -> None:
    """Install nginx from conda-forge if there is none, and record the need. Raises Unavailable or Refused."""
    if not has_nginx(home):
        install(home, NGINX_PACKAGES, progress, apt="nginx")
    if not (marker := home / Layout.PROXY_USED).exists():
        try:
            marker.parent.mkdir(parents=True, exist_ok=True)
            files.replace(marker, b"", durable=True, shared=True)
        except OSError as error:
            raise Refused(f"cannot write {marker}: {error.strerror}", hint="check for a full disk") from None
