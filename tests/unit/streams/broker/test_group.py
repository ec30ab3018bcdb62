"""Consumer groups on a fake clock: joining, assignment, static members and sessions."""

import pytest

from headworks.streams.broker.coordinator.group import RETURN_MS
from headworks.streams.broker.coordinator.group_state import GroupEvent, GroupState, next_state
from headworks.streams.broker.coordinator.stored_records import group_key, group_name, group_value, read_group
from headworks.streams.protocol import error_codes
from support.broker_members import REBALANCE_MS, SESSION_MS, Play


def test_the_first_member_becomes_leader_and_receives_its_assignment() -> None:
    play = Play()
    joined = play.answers[play.join()]
    assert (joined.generation, joined.leader, [joined_member.member for joined_member in joined.members]) == (
        1,
        joined.member,
        ["m1"],
    )
    share = play.answers[play.sync(joined, {"m1": b"all"})]
    assert (share.error, share.assignment) == (0, b"all")
    assert play.group.state is GroupState.STABLE
    assert play.group.changed, "it is stored before a member is told"


def test_a_new_group_waits_for_more_members() -> None:
    play = Play(settle_ms=100)
    first = play.join()
    play.wait(60)
    second = play.join()
    play.wait(60)
    assert not play.answers, "the second one has begun the wait again"
    play.wait(60)
    assert {play.answers[ticket].generation for ticket in (first, second)} == {1}


def test_a_member_id_is_required_and_expires_if_unused() -> None:
    play = Play()
    answer = play.answers[play.join(twice=True)]
    assert (answer.error, answer.member) == (error_codes.MEMBER_ID_REQUIRED, "m1")
    other = play.join()
    assert other not in play.answers, "the expected one may still come"
    play.wait(SESSION_MS)
    assert play.answers[other].generation == 1
    assert play.answers[play.join("m1", twice=True)].error == error_codes.UNKNOWN_MEMBER


def test_a_replaced_or_lost_member_id_does_not_delay_a_rebalance() -> None:
    """The id stays valid until its session expires, but does not block the rebalance."""
    play, first, second = Play(), object(), object()
    play.join(twice=True, connection=first)
    lost = play.answers[play.join(twice=True, connection=second)].member
    kept = play.answers[play.join(twice=True, connection=first)].member
    other = play.join()
    play.disconnect(second)
    assert other not in play.answers, "the newer id may still come"
    play.join(kept, twice=True, connection=first)
    assert play.answers[other].generation == 1
    play.join(lost, twice=True)
    assert play.group.state is GroupState.PREPARING


def test_a_member_that_disconnects_while_joining_delays_no_other() -> None:
    """Otherwise it could become the leader, and all members would wait for its assignment."""
    play, connection = Play(settle_ms=100), object()
    gone, back = play.join(connection=connection), play.join()
    play.disconnect(connection)
    play.wait(100)
    assert gone not in play.answers
    joined = play.answers[back]
    assert (joined.leader, [joined_member.member for joined_member in joined.members]) == (
        joined.member,
        [joined.member],
    )


def test_a_member_may_reconnect_until_the_join_completes() -> None:
    play, connection = Play(), object()
    (old,) = play.stable(None)
    new = play.join(twice=False, connection=connection)
    play.disconnect(connection)
    again = play.join("m2")
    assert play.beat(old) == error_codes.REBALANCE_IN_PROGRESS
    play.join(old.member)
    assert new not in play.answers
    assert play.answers[again].generation == 2


def test_a_member_that_disconnects_before_its_assignment_is_evicted_early() -> None:
    play, connection = Play(), object()
    leader = play.answers[play.join(connection=connection)]
    play.disconnect(connection)
    other = play.join()
    assert other not in play.answers, "the leader may come back over another connection"
    play.wait(RETURN_MS)
    assert play.answers[other].leader != leader.member


def test_a_new_member_triggers_a_rebalance() -> None:
    play = Play()
    (old,) = play.stable(None)
    new = play.join()
    assert new not in play.answers
    assert play.beat(old) == error_codes.REBALANCE_IN_PROGRESS
    again = play.join(old.member)
    assert play.answers[again].generation == play.answers[new].generation == 2
    assert {joined_member.member for joined_member in play.answers[again].members} == {
        old.member,
        play.answers[new].member,
    }
    assert play.answers[new].members == []
    follower = play.sync(play.answers[new])
    assert follower not in play.answers, "it waits for the leader"
    play.sync(play.answers[again], {play.answers[new].member: b"new"})
    assert play.answers[follower].assignment == b"new"


def test_a_member_that_does_not_join_again_in_time_is_removed() -> None:
    play = Play()
    (old,) = play.stable(None)
    new = play.join()
    while play.now_ms < 1_000_000 + REBALANCE_MS - SESSION_MS:
        play.wait(SESSION_MS // 2)
        play.beat(old)
    play.wait(REBALANCE_MS)
    assert play.answers[new].leader == play.answers[new].member
    assert play.beat(old) == error_codes.UNKNOWN_MEMBER


def test_a_member_that_does_not_sync_in_time_is_evicted() -> None:
    play = Play()
    joined = play.answers[play.join()]
    for _ in range(8):
        play.wait(SESSION_MS // 2)
        play.beat(joined)
    assert play.group.state is GroupState.EMPTY


def test_a_member_is_evicted_after_its_session_timeout() -> None:
    play = Play()
    first, two = play.stable(None, None)
    play.wait(SESSION_MS - 1)
    assert play.beat(first) == error_codes.NONE
    play.wait(2)
    assert play.beat(first) == error_codes.REBALANCE_IN_PROGRESS
    assert set(play.group.members) == {first.member}
    assert play.beat(two) == error_codes.UNKNOWN_MEMBER


def test_a_group_can_be_deleted_only_after_its_last_member_leaves() -> None:
    play = Play()
    (member,) = play.stable(None)
    assert play.group.delete() == error_codes.NON_EMPTY_GROUP
    assert play.leave(member.member) == error_codes.NONE
    assert play.leave(member.member) == error_codes.UNKNOWN_MEMBER
    assert (play.group.state, play.group.due_ms()) == (GroupState.EMPTY, None)
    assert play.group.delete() == error_codes.NONE


def test_old_generations_are_refused() -> None:
    play = Play()
    (member,) = play.stable(None)
    old = play.group.generation
    play.answers[play.join(member.member)]
    assert play.group.heartbeat(member.member, None, old, play.now_ms) == error_codes.ILLEGAL_GENERATION
    assert play.group.may_commit(member.member, None, old, play.now_ms) == error_codes.ILLEGAL_GENERATION
    assert play.answers[play.sync(member)].error == error_codes.ILLEGAL_GENERATION
    assert play.group.may_commit("", None, -1, play.now_ms) == error_codes.UNKNOWN_MEMBER, (
        "others commit only to empty groups"
    )


def test_a_protocol_supported_by_all_members_is_chosen() -> None:
    play = Play()
    first = play.join(protocols=("a", "b"))
    assert play.answers[first].protocol == "a"
    second = play.join(protocols=("b", "c"))
    again = play.join(play.answers[first].member, protocols=("a", "b"))
    assert play.answers[second].protocol == play.answers[again].protocol == "b"
    assert play.answers[play.join(protocols=("c",))].error == error_codes.INCONSISTENT_PROTOCOL


def test_a_repeated_join_of_a_follower_changes_nothing() -> None:
    play = Play()
    first, two = play.stable(None, None)
    follower = two if first.leader == first.member else first
    again = play.answers[play.join(follower.member)]
    assert (again.generation, play.group.state) == (follower.generation, GroupState.STABLE)
    assert play.answers[play.sync(again)].assignment in {b"0", b"1"}
    ticket = play.join(follower.member, metadata=b"other topics")
    assert (ticket in play.answers, play.group.state) == (False, GroupState.PREPARING)


# --- static members ---------------------------------------------------------------------------------------------------


def test_a_static_member_rejoins_without_a_rebalance() -> None:
    play = Play()
    first, two = play.stable("a", "b")
    back = play.answers[play.join(instance="b")]
    assert (back.generation, play.group.state) == (two.generation, GroupState.STABLE)
    assert back.member != two.member
    assert play.answers[play.sync(back, instance="b")].assignment == b"1"
    assert play.group.heartbeat(two.member, "b", two.generation, play.now_ms) == error_codes.FENCED_INSTANCE
    assert play.beat(first) == error_codes.NONE


@pytest.mark.parametrize("may_skip", [True, False])
def test_a_static_leader_can_rejoin(may_skip: bool) -> None:
    play = Play()
    first, _ = play.stable("a", "b")
    assert first.leader == first.member
    back = play.answers[play.join(instance="a", may_skip=may_skip)]
    assert back.skip_assignment is may_skip
    assert (back.leader == back.member) is may_skip, "an old client that thinks it leads would share again"
    assert len(back.members) == (2 if may_skip else 0)


def test_static_members_rejoin_while_others_join() -> None:
    """The previous incarnation of a rejoining member is fenced, even while it waits."""
    play = Play()
    first, two = play.stable("a", "b")
    new = play.join()
    waiting = play.join(two.member, instance="b")
    back = play.join(instance="b")
    assert play.answers[waiting].error == error_codes.FENCED_INSTANCE
    play.join(first.member, instance="a")
    assert play.answers[back].generation == play.answers[new].generation
    assert len(play.group.members) == 3


def test_static_members_are_kept_until_their_session_ends() -> None:
    play = Play()
    first, two = play.stable("a", "b")
    play.join(first.member, instance="a", metadata=b"other topics")
    play.wait(SESSION_MS - 1)
    assert two.member in play.group.members
    play.wait(2)
    assert two.member not in play.group.members
    assert play.leave(instance="b") == error_codes.UNKNOWN_MEMBER
    assert play.leave(instance="a") == error_codes.NONE


# --- the table and the memory -----------------------------------------------------------------------------------------


def test_an_impossible_group_transition_is_an_internal_error() -> None:
    assert next_state(GroupState.STABLE, GroupEvent.CHANGED) is GroupState.PREPARING
    with pytest.raises(AssertionError):
        next_state(GroupState.EMPTY, GroupEvent.ASSIGNED)


def test_a_group_survives_a_broker_restart() -> None:
    play = Play()
    joined = play.stable("a", None)
    value = group_value(play.group, 5000)
    assert group_name(group_key("g")) == "g"
    play.group = read_group("g", value, play.now_ms, 5000)
    assert [play.beat(response) for response in joined[1:]] == [error_codes.NONE]
    assert play.answers[play.sync(joined[1])].assignment == b"1"
    assert (play.group.leader, play.group.instances) == (joined[0].leader, {"a": joined[0].member})
