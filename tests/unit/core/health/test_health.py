"""Classifying machine readings as healthy or faulty."""

import pytest

from headworks.core.health.machine import machine_parts
from headworks.core.health.readings_over_time import ReadingHistory, with_reading
from headworks.model.health.machine_readings import (
    FileSystem,
    LimitedResource,
    Machine,
    Memory,
    NetworkInterface,
    Pressure,
    Processors,
)
from headworks.model.health.tree import HealthPart, HealthState, all_parts, group, part
from headworks.model.specs import HealthSettings

GB = 10**9
SETTINGS = HealthSettings(patience_s=60)


def judged(*readings: Machine, settings: HealthSettings = SETTINGS) -> dict[str, HealthPart]:
    """The health of each part after evaluating these readings in order."""
    kept: list[Machine] = []
    parts: dict[str, HealthPart] = {}
    for reading in readings:
        kept = with_reading(kept, reading, settings.patience_s)
        parts = {each.id: each for each in all_parts(machine_parts(ReadingHistory(kept, settings, parts)))}
    return parts


def busy(at_s: float, busy_s: float, load: float = 0.0) -> Machine:
    return Machine(at_s, processors=Processors(busy_s, 2, load))


def disk(at_s: float = 0.0, **facts: object) -> Machine:
    whole = {"size_bytes": 100 * GB, "free_bytes": 50 * GB, "files": 1000, "free_files": 900, **facts}
    return Machine(at_s, file_systems=(FileSystem("/data", **whole),))  # type: ignore[arg-type]


def test_a_short_peak_is_shown_immediately_but_is_not_a_fault() -> None:
    idle = [busy(at, 0) for at in range(0, 100, 10)]
    cpu = judged(*idle, busy(102, 4))["compute:cpu"]
    assert (cpu.state, cpu.values["usage_ratio"]) == (HealthState.OK, 0.166667)
    cpu = judged(*idle, busy(100, 0), busy(102, 4))["compute:cpu"]
    assert (cpu.state, cpu.lasting_state) == (HealthState.DEGRADED, HealthState.OK)
    assert cpu.reason == "100 % of 2 CPUs in use; reported as a problem if sustained for 1 min"
    assert judged(*idle, busy(100, 0), busy(102, 4), busy(104, 5))["compute:cpu"].state is HealthState.OK


def test_a_group_is_transient_only_if_all_its_problems_are() -> None:
    peak = judged(busy(0, 0), busy(2, 4))["compute:cpu"]
    alone = group("", "compute", [peak, part("compute", "memory", HealthState.OK, "")], "")
    assert (alone.state, alone.lasting_state) == (HealthState.DEGRADED, HealthState.OK)
    both = group("", "compute", [peak, part("compute", "memory", HealthState.DEGRADED, "full")], "")
    assert (both.lasting_state, both.parts[0].reason) == (HealthState.DEGRADED, "full")


def test_sustained_cpu_saturation_is_one_problem() -> None:
    parts = judged(*(busy(at, at * 2, load=20) for at in range(0, 100, 10)))
    assert parts["compute:cpu"].reason == "100 % of 2 CPUs in use for 1 min"
    wrong = {id for id, health_part in parts.items() if health_part.lasting_state is HealthState.DEGRADED}
    assert wrong == {"compute", "compute:cpu"}
    assert parts["compute:load"].state is HealthState.DEGRADED


def test_host_load_is_not_a_fault_of_a_small_container() -> None:
    small = Processors(0, 0.5, 20, limited=True, of_machine=64)
    load = judged(*(Machine(at, processors=small) for at in range(0, 100, 10)))["compute:load"]
    assert (load.state, load.reason) == (HealthState.OK, "load average 20 on 64 CPUs")


def test_a_load_spike_is_shown_at_once_but_is_no_fault() -> None:
    load = judged(busy(0, 0), busy(2, 0, load=50))["compute:load"]
    assert (load.state, load.lasting_state) == (HealthState.DEGRADED, HealthState.OK)


def test_high_load_with_idle_cpus_is_degraded() -> None:
    parts = judged(*(busy(at, 0, load=20) for at in range(0, 100, 10)))
    assert parts["compute:load"].state is HealthState.DEGRADED


@pytest.mark.parametrize(
    ("free_gb", "size_gb", "limit", "state"),
    [
        (50, 100, None, HealthState.OK),
        (400, 10_000, None, HealthState.OK),  # 96 % full, but there is much left
        (9, 100, None, HealthState.DEGRADED),
        (1, 100, None, HealthState.FAILED),
        (0, 0.02, None, HealthState.FAILED),
        (400, 10_000, 0.9, HealthState.DEGRADED),  # the user's own limit
        (30, 100, 0.6, HealthState.DEGRADED),
        (11, 100, 0.6, HealthState.FAILED),
    ],
)
def test_disk_health_depends_on_free_space(
    free_gb: float, size_gb: float, limit: float | None, state: HealthState
) -> None:
    reading = disk(free_bytes=int(free_gb * GB), size_bytes=int(size_gb * GB))
    parts = judged(reading, settings=HealthSettings(disk=limit))
    assert (parts["storage:/data:space"].state, parts["storage"].state) == (state, state)


def test_the_disk_reason_includes_usage_and_free_space() -> None:
    parts = judged(disk(free_bytes=1_200_000_000, size_bytes=30 * GB))
    assert parts["storage"].reason == "file system /data is 96 % full (1.2 GB free)"


def test_disk_health_does_not_flap_around_its_threshold() -> None:
    around = [disk(at, free_bytes=int(free * GB)) for at, free in enumerate((9.9, 10.1, 9.9, 10.5))]
    states = {judged(*around[: count + 1])["storage:/data"].state for count in range(len(around))}
    assert states == {HealthState.DEGRADED}
    assert judged(*around, disk(9, free_bytes=13 * GB))["storage:/data"].state is HealthState.OK


def test_a_full_disk_stays_failed_until_there_is_clearly_more_room() -> None:
    def state(*free_gb: float) -> HealthState:
        readings = [disk(at, free_bytes=int(free * GB)) for at, free in enumerate(free_gb)]
        return judged(*readings, settings=HealthSettings(disk=0.9))["storage"].state

    assert (state(4), state(2, 4), state(2, 5)) == (HealthState.DEGRADED, HealthState.FAILED, HealthState.DEGRADED)


def test_inode_exhaustion_is_detected_despite_free_space() -> None:
    parts = judged(disk(free_files=5))
    assert parts["storage"].reason == "/data has used 99 % of its inodes (5 left)"
    assert judged(disk(files=0, free_files=0))["storage"].state is HealthState.OK  # btrfs does not count them


def test_read_only_is_a_fault_only_where_units_write() -> None:
    assert judged(disk(read_only=True, free_bytes=0))["storage"].state is HealthState.OK
    assert judged(disk(read_only=True, needed=True))["storage:/data:writes"].state is HealthState.FAILED
    later = judged(disk(0), disk(1, read_only=True), disk(2, read_only=True))
    assert later["storage"].reason == "/data has become read-only"


def test_an_unresponsive_file_system_is_reported() -> None:
    assert judged(disk(silent_s=7))["storage"].reason == "file system /data has not responded for 7 s"


def test_the_write_rate_of_the_home_is_an_average() -> None:
    id = "storage:/data:write-rate"
    readings = [disk(at, needed=True, operations=1, written_bytes=GB + at // 30 * 3_000_000) for at in range(0, 61, 10)]
    health = judged(disk(-10, silent_s=1), *readings)[id]
    assert (health.state, health.values["written_bytes_per_second"]) == (HealthState.OK, 100_000)
    assert health.reason == "the device of /data writes 8.6 GB a day (average over 1 min)"
    assert not judged(*readings[:2])[id].values
    assert id not in judged(disk(operations=1)) and id not in judged(disk(needed=True))


def test_sustained_disk_latency_is_degraded() -> None:
    slow = [disk(at, operations=100 + at * 10, operations_s=at * 8.0) for at in range(0, 100, 10)]
    health = judged(*slow)["storage:/data:latency"]
    assert (health.state, health.values["latency_seconds"]) == (HealthState.DEGRADED, 0.8)
    assert judged(*slow[:3])["storage:/data:latency"].state is HealthState.OK
    rare = [disk(at, operations=100 + at // 10, operations_s=at / 10) for at in range(0, 100, 10)]
    assert judged(*rare)["storage"].state is HealthState.OK  # a disk that sleeps takes long for its few writes


def test_packet_loss_is_measured_as_a_rate() -> None:
    def link(at_s: float, packets: int, dropped: int) -> Machine:
        return Machine(at_s, links=(NetworkInterface("eth0", up=True, packets=packets, dropped=dropped),))

    assert judged(link(0, 10**9, 10**7), link(5, 10**9, 10**7))["network"].state is HealthState.OK
    health = judged(link(0, 10**9, 10**7), link(5, 10**9 + 1000, 10**7 + 100))["network"]
    assert (health.state, health.reason) == (
        HealthState.DEGRADED,
        "eth0 drops 10 % of its packets (20 per second)",
    )
    few = judged(link(0, 0, 0), link(5, 10, 10))["network"]  # protocols that this machine does not use
    assert few.state is HealthState.OK
    assert judged(link(0, 0, 0), link(5, 10**6, 100))["network"].state is HealthState.OK  # few of very many


def test_an_interface_that_was_never_connected_is_not_in_use() -> None:
    def links(at_s: float, up: bool, kind: str = "") -> Machine:
        return Machine(at_s, links=(NetworkInterface("eth0", up=up, kind=kind),))

    assert judged(links(0, False), links(1, False))["network"].state is HealthState.OK
    assert judged(links(0, True), links(1, False), links(2, False))["network"].reason == "eth0 has lost its connection"
    assert judged(links(0, True, "bridge"), links(1, False, "bridge"))["network"].state is HealthState.OK


def test_only_sustained_memory_shortage_is_degraded() -> None:
    def memory(at_s: float, free: int, full_s: float = 0.0) -> Machine:
        return Machine(at_s, memory=Memory(100 * GB, free * GB), pressure={"memory": Pressure(full_s, full_s)})

    assert judged(memory(0, 8))["compute:memory"].state is HealthState.OK  # a peak
    assert judged(*(memory(at, 8) for at in range(0, 100, 10)))["compute:memory"].state is HealthState.DEGRADED
    assert judged(memory(0, 2))["compute:memory"].state is HealthState.FAILED
    waits = judged(*(memory(at, 50, at / 5) for at in range(0, 100, 10)))
    assert waits["compute"].reason == "all processes are stalled on memory 20 % of the time for at least 1 min"
    peak = judged(memory(0, 50), memory(2, 50, 1))["compute:pressure"]
    assert (peak.state, peak.reason) == (HealthState.OK, "all processes are stalled on memory 50 % of the time")
    assert judged(memory(0, 50), memory(2, 50))["compute:pressure"].reason.startswith("no significant")


def test_the_tightest_open_file_limit_is_reported() -> None:
    reading = Machine(0, files=(LimitedResource(10, 1000), LimitedResource(95, 100, "boot")))
    assert judged(reading)["compute:files"].reason == "boot uses 95 of 100 open files (5 left)"


def test_unavailable_metrics_are_ignored() -> None:
    health = judged(Machine(0, memory=Memory(GB, GB), unreadable={"pressure": "this kernel does not measure it"}))
    assert health["compute:pressure"].state is HealthState.UNKNOWN
    assert health["compute"].state is HealthState.OK


def test_a_group_has_the_worst_state_of_its_parts() -> None:
    states = [HealthState.OK, HealthState.DEGRADED, HealthState.FAILED, HealthState.UNKNOWN]
    health = group("", "g", [part("g", state.value, state, f"it is {state.value}") for state in states], "fine")
    assert [health_part.name for health_part in health.parts] == ["failed", "degraded", "unknown", "ok"]
    assert (health.state, health.reason) == (HealthState.FAILED, "it is failed; and 2 more problems")
    assert health.counts == {"ok": 1, "degraded": 1, "failed": 1, "unknown": 1}


def test_the_number_of_retained_readings_is_bounded() -> None:
    kept: list[Machine] = []
    for at in range(3000):
        kept = with_reading(kept, Machine(float(at)), 300)
    assert len(kept) < 80
    course = ReadingHistory(kept, HealthSettings(patience_s=300))
    before = course.before(300)
    assert before is not None and 300 <= course.now.at_s - before.at_s < 320
