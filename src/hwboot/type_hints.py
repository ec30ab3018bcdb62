"""Stand-ins for `typing`, whose import would add 5 ms to each platform start."""

__all__ = ["TYPE_CHECKING", "Any"]

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any
else:
    Any = object
