"""The request to apply a configuration: the body of PUT /v1/config, and of the file for the next start."""

import msgspec

from headworks.model.specs import PlatformSpec
from headworks.model.state import Request


class StartupConfig(msgspec.Struct, frozen=True):
    """A configuration that was applied from the file, until it is in the change history. `origin` is JSON."""

    old: PlatformSpec | None
    new: PlatformSpec
    request: Request
    origin: bytes


class NewConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`expect` is the digest that the current configuration must have: null for none, omitted for any.

    `parent`, `ancestors` and `ttl` are as in POST /v1/requests.
    """

    spec: PlatformSpec
    expect: str | msgspec.UnsetType | None = msgspec.UNSET
    by: str = ""
    parent: str | None = None
    ancestors: list[str] = []
    ttl: int | None = None
