"""Copy-on-write containers behave like plain ones, however their copies are modified."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from headworks.model.copy_on_write import CopyOnWriteDict, TimerQueue

NAMES = [f"t{number}" for number in range(12)]
STEPS = st.lists(
    st.tuples(st.sampled_from(["put", "drop", "copy", "take"]), st.integers(0, 3), st.sampled_from(NAMES),
              st.integers(0, 9)),
    max_size=60,
)  # fmt: skip


@settings(max_examples=200, deadline=None)
@given(steps=STEPS, before=st.sampled_from([0, 5, 2047, 5000]))
def test_copies_of_a_shared_dict_are_independent(steps: list[tuple[str, int, str, int]], before: int) -> None:
    entries = {f"x{number}": number for number in range(before)}
    ours, plain = [CopyOnWriteDict(entries)], [dict(entries)]
    for step, which, name, value in steps:
        one, other = ours[which % len(ours)], plain[which % len(plain)]
        if step == "copy":
            ours.append(one.copy())
            plain.append(other.copy())
        elif step == "put":
            one[name] = other[name] = value
        else:
            assert one.pop(name, None) == other.pop(name, None)
        assert (name in one, one.get(name), len(one)) == (name in other, other.get(name), len(other))
    for one, other in zip(ours, plain, strict=True):
        assert one == other and other == one
        assert sorted(one) == sorted(other) and sorted(one.values()) == sorted(other.values())


@settings(max_examples=300, deadline=None)
@given(steps=STEPS)
def test_an_agenda_names_what_is_due_whatever_was_taken_from_a_copy(steps: list[tuple[str, int, str, int]]) -> None:
    ours: list[TimerQueue] = [TimerQueue()]
    plain: list[dict[str, int]] = [{}]
    for step, which, name, at in steps:
        one, other = ours[which % len(ours)], plain[which % len(plain)]
        if step == "copy":
            ours.append(one.copy())
            plain.append(other.copy())
        elif step == "put":
            one.put(name, at)
            other[name] = at
        elif step == "drop":
            one.drop(name)
            other.pop(name, None)
        else:
            due = sorted(name for name, due_at in other.items() if due_at <= at)
            assert sorted(one.take(at)) == due
            for taken in due:
                del other[taken]
        assert (one.first(), len(one)) == (min(other.values(), default=None), len(other))
