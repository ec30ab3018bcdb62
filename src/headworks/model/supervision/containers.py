"""The container of a unit with `image:`, and the syntax of image references."""

import re
from typing import NamedTuple

from msgspec import Struct

# The first word of such a unit's `command`. It is no program, so the rest can never run on the host.
ENTRYPOINT = "<entrypoint>"
VOLUMES_SUFFIX = ".image"  # `volumes/APP/UNIT.image/INSTANCE` holds the unmounted `VOLUME`s of an image
REFERENCE_CHARS_MAX = 400
_COMPONENT = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_REFERENCE = (
    r"(?:(?P<registry>localhost|[a-z0-9][a-z0-9-]*\.[a-z0-9.-]+|[a-z0-9][a-z0-9.-]*:[0-9]{1,5})/)?"
    rf"(?P<path>{_COMPONENT}(?:/{_COMPONENT})*)(?::(?P<tag>\w[\w.-]{{0,127}}))?(?:@(?P<digest>sha256:[0-9a-f]{{64}}))?"
)


class BindMount(Struct, frozen=True):
    """A host path that is visible in the container."""

    source: str
    read_only: bool = False


class Container(Struct, frozen=True):
    """In a release, `image` includes its digest. Empty fields keep the image's defaults."""

    image: str
    mounts: dict[str, BindMount] = {}  # by path in the container
    entrypoint: tuple[str, ...] = ()
    user: str = ""
    directory: str = ""
    # in a private network; 0: it shares the host's network
    port: int = 0
    # forwarded to `port`, unless the proxy assigns one to each run
    host_port: int = 0
    # `HOST` or `HOST:CONTAINER`
    devices: tuple[str, ...] = ()
    shm_bytes: int = 0


class ImageReference(NamedTuple):
    """A parsed reference, with Docker's defaults for the registry and the tag."""

    repository: str
    tag: str
    digest: str

    @classmethod
    def parse(cls, text: str) -> ImageReference:
        """Raises ValueError."""
        if len(text) > REFERENCE_CHARS_MAX or not (match := re.fullmatch(_REFERENCE, text, re.ASCII)):
            raise ValueError(f"invalid image reference `{text[:REFERENCE_CHARS_MAX]}`")
        registry, path = match["registry"] or "docker.io", match["path"]
        if registry == "docker.io" and "/" not in path:
            path = f"library/{path}"
        return cls(f"{registry}/{path}", match["tag"] or "latest", match["digest"] or "")

    @property
    def canonical(self) -> str:
        """The fully qualified name. A digest replaces the tag."""
        return f"{self.repository}@{self.digest}" if self.digest else f"{self.repository}:{self.tag}"

    @property
    def is_loopback(self) -> bool:
        return re.match(r"(localhost|127\.0\.0\.1)[:/]", self.repository) is not None
