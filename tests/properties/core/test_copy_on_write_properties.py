"""Copy-on-write containers behave like plain ones, however their copies are modified."""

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
        actual, other = ours[which % len(ours)], plain[which % len(plain)]
        if step == "copy":
            ours.append(actual.copy())
            plain.append(other.copy())
        elif step == "put":
            actual[name] = other[name] = value
        else:
            assert actual.pop(name, None) == other.pop(name, None)
        assert (name in actual, actual.get(name), len(actual)) == (name in other, other.get(name), len(other))
    for actual, other in zip(ours, plain, strict=True):
        assert actual == other and other == actual
        assert sorted(actual) == sorted(other) and sorted(actual.values()) == sorted(other.values())


@settings(max_examples=300, deadline=None)
@given(steps=STEPS)
def test_an_agenda_returns_due_items_independently_of_its_copies(steps: list[tuple[str, int, str, int]]) -> None:
    ours: list[TimerQueue] = [TimerQueue()]
    plain: list[dict[str, int]] = [{}]
    for step, which, name, at in steps:
        actual, other = ours[which % len(ours)], plain[which % len(plain)]
        if step == "copy":
            ours.append(actual.copy())
            plain.append(other.copy())
        elif step == "put":
            actual.put(name, at)
            other[name] = at
        elif step == "drop":
            actual.drop(name)
            other.pop(name, None)
        else:
            due = sorted(name for name, due_at in other.items() if due_at <= at)
            assert sorted(actual.take(at)) == due
            for taken in due:
                del other[taken]
        assert (actual.first(), len(actual)) == (min(other.values(), default=None), len(other))
