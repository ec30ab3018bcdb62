"""Transaction validation, identical for all engines. The rules for keys are in `model/keys.py`.

Keys are ordered bytewise. The keys *below* `/a` are the half-open range from `/a/` to `/a0` (`0` follows `/`), which
excludes `/a` itself.

Next: `engine.py`.
"""

from bisect import bisect_left
from collections.abc import Sequence

from headworks.model.keys import key_fault
from headworks.store.errors import InvalidTxn, TooLarge
from headworks.store.types import Delete, Get, Limits, List, Op, Put, Txn

RESERVED = "/_cs"


def below(prefix: str) -> tuple[str, str]:
    """The half-open range of the keys below `prefix`; `/` means all keys."""
    return ("/", "0") if prefix == "/" else (prefix + "/", prefix + "0")


def check_key(key: str) -> None:
    """Raise `InvalidTxn` if the key is invalid."""
    if fault := key_fault(key):
        raise InvalidTxn(f"cannot use the key {key[:80]!r}: {fault}", hint="use a key such as /app/main/web")


def check_prefix(prefix: str) -> None:
    """As `check_key`; `/` stands for the whole store."""
    if prefix != "/":
        check_key(prefix)


def check_txn(txn: Txn, limits: Limits) -> None:
    """Raise `InvalidTxn` or `TooLarge` if the transaction is invalid or exceeds `limits`."""
    if len(txn.cmp) > limits.compares_max:
        raise TooLarge(
            f"cannot compare {len(txn.cmp)} keys in one transaction", hint=f"the limit is {limits.compares_max}"
        )
    for compare in txn.cmp:
        check_key(compare.key)
    size_bytes = _check_branch(txn.then, limits) + _check_branch(txn.orelse, limits)
    if size_bytes > limits.txn_bytes_max:
        raise TooLarge(
            f"cannot write {size_bytes} bytes in one transaction", hint=f"the limit is {limits.txn_bytes_max}"
        )


def _check_branch(ops: Sequence[Op], limits: Limits) -> int:
    if len(ops) > limits.ops_max:
        raise TooLarge(
            f"cannot execute {len(ops)} operations in one transaction", hint=f"the limit is {limits.ops_max}"
        )
    size_bytes = 0
    written: list[str] = []
    read: list[str] = []
    listed: list[str] = []
    for op in ops:
        match op:
            case Put(key, value):
                check_key(key)
                if len(value) > limits.value_bytes_max:
                    raise TooLarge(
                        f"cannot write {len(value)} bytes to {key!r}", hint=f"the limit is {limits.value_bytes_max}"
                    )
                size_bytes += len(key) + len(value)
                written.append(key)
            case Delete(key):
                check_key(key)
                written.append(key)
            case Get(key):
                check_key(key)
                read.append(key)
            case List(prefix):
                check_prefix(prefix)
                if op.limit is not None and op.limit < 1:
                    raise InvalidTxn(f"cannot list {op.limit} entries", hint="use a limit of at least 1, or None")
                listed.append(prefix)
    _check_overlap(written, read, listed)
    return size_bytes


def _check_overlap(written: list[str], read: list[str], listed: list[str]) -> None:
    """Reject a branch that writes a key twice or reads a key that it writes, since engines differ on these."""
    keys = set(written)
    if len(keys) < len(written):
        raise InvalidTxn("cannot write the same key twice in one transaction", hint="keep the last write only")
    if any(key in keys for key in read):
        raise InvalidTxn(
            "cannot read a key that the same transaction writes",
            hint="read it before the transaction, or in the other branch",
        )
    ordered = sorted(written) if listed else []
    for prefix in listed:
        start, end = below(prefix)
        index = bisect_left(ordered, start)
        if index < len(ordered) and ordered[index] < end:
            raise InvalidTxn(f"cannot write {ordered[index]!r} in a transaction that also lists the prefix {prefix!r}")


def is_reserved(key: str) -> bool:
    """Keys below `/_cs` belong to the store's own recipes: users may read and compare them, not write them."""
    return key == RESERVED or key.startswith(RESERVED + "/")
