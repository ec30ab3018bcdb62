"""The facts about its home and addresses that identify the positions of a stage. See `system/stage/history.py`."""

import posixpath
from typing import Literal

import msgspec

from headworks.foundation.addresses import strip_credentials
from headworks.model.stage.specs import Address

SourceChange = Literal["none", "address", "table"]


class StageHome(msgspec.Struct, frozen=True):
    """The defaults describe a stage that runs without a platform."""

    epochs: list[str] = []  # oldest first
    restore: str = ""  # the id of the latest `hw restore`
    platform: str = ""
    is_clustered: bool = False
    placement: Literal["", "every", "chosen"] = ""  # chosen: `node:` names, selects or allows any node
    legacy_change: SourceChange | None = None  # of `from`, since a version without claims ran the stage here
    has_own_topics: bool = False
    has_own_source: bool = False  # `from` is a service of this home, so a copy of the home has its own
    shared_problem: str = ""  # why `shared:` must not be used now


def plain_location(address: Address) -> str:
    """The server or path, normalized and without credentials."""
    return posixpath.normpath(strip_credentials(address.place).removeprefix(f"{address.kind}://"))
