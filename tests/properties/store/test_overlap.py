"""Detection of transactions that touch a key twice: the fast check against the naive definition."""

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from headworks.store import Delete, Get, List, Op, Put
from headworks.store.errors import InvalidTxn
from headworks.store.types import Limits, Txn
from headworks.store.validation import check_txn

names = st.lists(st.sampled_from(["a", "a-", "a0", "b"]), min_size=1, max_size=3).map(
    lambda parts: "/" + "/".join(parts)
)
ops = st.one_of(
    st.builds(Put, names, st.just(b"")),
    st.builds(Delete, names),
    st.builds(Get, names),
    st.builds(List, names),
)


def touch(first: Op, second: Op) -> bool:
    """Whether there is a key that both may touch."""
    one, other = (op.prefix + "/" if isinstance(op, List) else op.key for op in (first, second))
    if one.endswith("/") and other.endswith("/"):
        return one.startswith(other) or other.startswith(one)
    if one.endswith("/") or other.endswith("/"):
        prefix, key = (one, other) if one.endswith("/") else (other, one)
        return key.startswith(prefix)
    return one == other


@given(st.lists(ops, max_size=6))
def test_a_key_is_touched_twice_only_by_reads(branch: list[Op]) -> None:
    reads = (Get, List)
    clash = any(
        touch(first, other)
        for first, other in combinations(branch, 2)
        if not (isinstance(first, reads) and isinstance(other, reads))
    )
    try:
        check_txn(Txn(then=tuple(branch)), Limits("any"))
        refused = False
    except InvalidTxn:
        refused = True
    assert refused is clash
