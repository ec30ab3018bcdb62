"""After any operations on a shared data table, the ring's invariants hold and a new process reads the same table."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from headworks.errors import Error
from headworks.system.unit_data.shared_data import append, define, lock, refresh, replace, unlock
from support.shared_data import A, B, Journal

WRITERS = st.sampled_from([A, B])
IDS = st.integers(1, 30)
STEPS = st.one_of(
    st.tuples(st.just("append"), WRITERS, st.integers(0, 500)),
    st.tuples(st.just("replace"), WRITERS, IDS),
    st.tuples(st.just("lock"), WRITERS, IDS),
    st.tuples(st.just("unlock"), WRITERS, IDS),
    st.tuples(st.just("length"), WRITERS, st.integers(1, 8)),
    st.tuples(st.just("refresh"), WRITERS, st.just(0)),
)


@given(st.lists(STEPS, max_size=60))
def test_table_invariants_hold_for_any_sequence_of_changes(steps: list[tuple[str, object, int]]) -> None:
    journal, written = Journal(), 0
    for at, (kind, who, number) in enumerate(steps):
        writer = msgspec.structs.replace(who, now=1000.0 + at)
        table = journal.table
        locked = {id for id, held in table.head.locks.items() if held.run != writer.run and held.until > writer.now}
        before = dict(table.items)
        try:
            if kind == "append":
                journal.write(append(table, b"x" * number, "", writer), number)
                written += 1
                assert next(reversed(table.items)) == written, "ids count the records"
            elif kind == "replace":
                journal.write(replace(table, number, b"yy", writer), 2)
            elif kind == "lock":
                journal.write(lock(table, number, 10.0, writer))
            elif kind == "unlock":
                journal.write(unlock(table, number, writer))
            elif kind == "length":
                journal.write(define(table, [], number, None, writer))
            elif (again := refresh(table, 300)) is not None:
                journal.write(again, table.items[again.id].size)
        except Error:
            assert table.items == before, "what is refused changes nothing"
        assert len(table.items) <= table.head.max_records
        assert list(table.items) == sorted(table.items)
        assert {id for id in locked if id in before} <= table.items.keys(), "what others have locked stays"
        assert table.size == sum(item.size for item in table.items.values())
