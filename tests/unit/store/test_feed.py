"""The feed between an engine and its watchers, where engines differ: a history may be replaced by another."""

import pytest

from headworks.store import Batch, Entry, Event, Token
from headworks.store.errors import HistoryLost
from headworks.store.watches import Feed
from support.store import asynchronous


async def no_history(prefix: str, after: int, upto: int) -> tuple[tuple[Batch, ...], int]:
    raise AssertionError("all watchers are live")


def change(place: Token) -> Batch:
    return Batch(place, (Event(Entry("/a/b", b"", place.rev, place.rev, 1)),))


@asynchronous
async def test_watches_end_when_the_history_is_replaced() -> None:
    """Earlier events are delivered first. Watches of the new history continue."""
    old, new = Token("store", 1, 5), Token("store", 2, 1000)
    feed = Feed(old, no_history)
    changes = feed.watch("/a", None)
    assert await anext(changes) == Batch(old)
    assert feed.is_watched
    last = change(Token("store", 1, 6))
    feed.publish([last])
    feed.restart(new)
    assert not feed.is_watched
    assert await anext(changes) == last
    with pytest.raises(HistoryLost):
        await anext(changes)
    changes = feed.watch("/a", None)
    assert await anext(changes) == Batch(new)
    with pytest.raises(HistoryLost):
        await anext(feed.watch("/a", old))
    await changes.aclose()
