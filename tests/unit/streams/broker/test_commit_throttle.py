"""Competing busy stages are throttled. A single stage, or one downstream of another, is not."""

from headworks.streams.broker.commit_throttle import BUSY_MS, THROTTLE_MS_MAX, CommitThrottle, FinishedCommit


def commit(throttle: CommitThrottle, source: str, target: str, at_ms: int, took_ms: int = 2) -> int:
    return throttle.throttle_ms(f"{source} to {target}", FinishedCommit(target, at_ms - took_ms, at_ms), [source])


def test_a_single_stage_is_never_throttled() -> None:
    throttle = CommitThrottle()
    assert [commit(throttle, "raw", "a", at_ms) for at_ms in (2, 4, 6)] == [0, 0, 0]


def test_only_the_first_stage_of_a_chain_is_throttled() -> None:
    throttle, chain = CommitThrottle(), [("raw", "a", 1), ("a", "b", 2), ("b", "c", 3)]
    waits = [[commit(throttle, *topics, at_ms, took_ms) for *topics, took_ms in chain] for at_ms in (10, 20, 30)]
    assert waits == [[0, 0, 0], [10, 0, 0], [10, 0, 0]]


def test_links_into_one_topic_are_throttled_although_it_stores_their_positions() -> None:
    throttle = CommitThrottle()
    assert [throttle.throttle_ms(name, FinishedCommit("all", 0, 2), ["all"]) for name in "abc"] == [0, 4, 8]


def test_throttling_is_bounded_on_a_slow_disk() -> None:
    throttle = CommitThrottle()
    commit(throttle, "raw", "a", 1000, took_ms=1000)
    assert commit(throttle, "raw", "b", 1000) == THROTTLE_MS_MAX


def test_an_idle_stage_no_longer_counts_towards_throttling() -> None:
    throttle = CommitThrottle()
    commit(throttle, "raw", "a", 0, took_ms=5)
    assert commit(throttle, "raw", "b", BUSY_MS) == 10
    assert commit(throttle, "a", "c", BUSY_MS + 1) == 4
