"""What boot's annotations need of `typing`. Each start of a platform would wait 5 ms for that module."""

__all__ = ["TYPE_CHECKING", "Any"]

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any
else:
    Any = object
