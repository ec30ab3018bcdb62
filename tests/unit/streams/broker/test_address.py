"""The broker keeps a default address per home, and uses another only while it is configured."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from headworks.errors import Corrupt
from headworks.streams.address import bootstrap_of, copy_of, damaged_of, path_of, read, secure


def test_a_configured_address_applies_until_it_is_removed(tmp_path: Path) -> None:
    home = str(tmp_path)
    own = bootstrap_of(home, "embedded")
    assert own.startswith("127.0.0.1:") and bootstrap_of(home, "embedded") == own
    assert bootstrap_of(home, "embedded://0.0.0.0:9092") == "0.0.0.0:9092"
    assert bootstrap_of(home, "embedded") == own


def test_an_address_is_allocated_once_the_configured_address_is_removed(tmp_path: Path) -> None:
    home = str(tmp_path)
    assert bootstrap_of(home, "embedded://[::1]:9092") == "[::1]:9092"
    first = read(tmp_path)
    own = bootstrap_of(home, "embedded")
    assert own.startswith("127.0.0.1:") and not own.endswith(":9092")
    now = read(tmp_path)
    assert first is not None and now is not None and first.cluster == now.cluster


def test_concurrent_callers_get_the_same_address_at_first_start(tmp_path: Path) -> None:
    """The system process requests the address from two threads: for its first units and for `hw up`."""
    for number in range(20):
        home = str(tmp_path / str(number))
        with ThreadPoolExecutor(4) as pool:
            addresses = list(pool.map(bootstrap_of, [home] * 4, ["embedded"] * 4))
        known = read(Path(home))
        assert known is not None and set(addresses) == {str(known)}


@pytest.mark.parametrize("harm", [b"", b"\xff{", b"[]", b'{"port": 1}', None])
def test_a_corrupt_or_missing_address_is_restored_from_its_copy(tmp_path: Path, harm: bytes | None) -> None:
    own = bootstrap_of(str(tmp_path), "embedded")
    known = read(tmp_path)
    assert known is not None
    secure(tmp_path, known)
    path_of(tmp_path).unlink() if harm is None else path_of(tmp_path).write_bytes(harm)
    assert bootstrap_of(str(tmp_path), "embedded") == own and read(tmp_path) == known
    secure(tmp_path, known)
    assert (damaged_of(tmp_path).read_bytes() if damaged_of(tmp_path).exists() else None) == harm
    copy_of(tmp_path).write_bytes(b"x")
    assert read(tmp_path) == known
    path_of(tmp_path).write_bytes(b"x")
    with pytest.raises(Corrupt, match="cannot read the address"):
        bootstrap_of(str(tmp_path), "embedded")
