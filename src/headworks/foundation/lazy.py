"""A cached property for values that take network requests to compute."""

from collections.abc import Callable
from typing import Any, Generic, TypeVar, cast

T = TypeVar("T")


class lazy_property(Generic[T]):
    """Like `functools.cached_property`, without the lock that Python 3.11 shares among all instances of a class.

    With that lock, a stage that waits for its broker would block the other stages of its worker. If two threads
    compute the value at once, both get the first result.
    """

    def __init__(self, compute: Callable[[Any], T]) -> None:
        self._compute, self.__doc__ = compute, compute.__doc__

    def __get__(self, instance: object, owner: type | None = None) -> T:
        if instance is None:
            return cast(T, self)
        return cast(T, vars(instance).setdefault(self._compute.__name__, self._compute(instance)))
