"""The reserve and the low-space threshold suit both tiny and large disks."""

import pytest

from headworks.foundation.disk_space import MIB, DiskSpace


@pytest.mark.parametrize(
    ("total_mib", "reserve_mib", "low_mib"), [(0, 0, 0), (12, 1, 3), (24, 2, 4), (8000, 16, 400), (1 << 20, 16, 1024)]
)
def test_space_thresholds_depend_on_disk_size(total_mib: int, reserve_mib: int, low_mib: int) -> None:
    space = DiskSpace(total_mib * MIB, low_mib * MIB)
    assert (space.reserve_bytes, space.low_bytes, space.is_low) == (reserve_mib * MIB, low_mib * MIB, False)
    assert DiskSpace(total_mib * MIB, 0).is_low == (total_mib > 0)
