"""Prometheus metrics for the latest machine reading and the health of each component.

Served by `api/monitoring/metrics.py`.

Kernel counters are exported as counters, so that Prometheus calculates the rates. `health: off` disables them all.
"""

from collections.abc import Iterator, Mapping

from headworks.model.health.machine_readings import FileSystem, Machine, NetworkInterface
from headworks.model.health.tree import HealthPart, HealthReport, HealthState
from headworks.system.health.units import UNITS

METRICS = {
    "headworks_health_state": ("gauge", "1 for the component's current state, 0 for the other three states"),
    "headworks_cpu_available": ("gauge", "CPUs available to the platform"),
    "headworks_cpu_seconds_total": ("counter", "CPU time used by the machine or the platform's cgroup"),
    "headworks_load1": ("gauge", "One-minute load average"),
    "headworks_memory_size_bytes": ("gauge", "Total memory available to the platform"),
    "headworks_memory_available_bytes": ("gauge", "Memory available without swapping"),
    "headworks_pressure_waiting_seconds_total": (
        "counter",
        "Time for which some or all processes were stalled on a resource",
    ),
    "headworks_open_files": ("gauge", "Open files of the machine, the boot process and the system process"),
    "headworks_open_files_max": ("gauge", "Limit for the corresponding usage metric"),
    "headworks_processes": ("gauge", "Processes and threads on the machine and in the platform's cgroup"),
    "headworks_processes_max": ("gauge", "Limit for the corresponding usage metric"),
    "headworks_filesystem_size_bytes": ("gauge", "File system size, excluding space reserved for root"),
    "headworks_filesystem_free_bytes": ("gauge", "Free space on the file system"),
    "headworks_filesystem_files": ("gauge", "Total inodes of the file system; 0 if unlimited"),
    "headworks_filesystem_free_files": ("gauge", "Free inodes"),
    "headworks_filesystem_read_only": ("gauge", "1 if the file system is read-only"),
    "headworks_filesystem_operations_total": ("counter", "Reads and writes completed by the file system's device"),
    "headworks_filesystem_operation_seconds_total": ("counter", "Total time spent on reads and writes"),
    "headworks_filesystem_written_bytes_total": ("counter", "Bytes written to the file system's device"),
    "headworks_network_up": ("gauge", "1 while a network interface is connected"),
    "headworks_network_packets_total": ("counter", "Packets received and sent, including lost packets"),
    "headworks_network_errors_total": ("counter", "Packets with errors"),
    "headworks_network_dropped_total": ("counter", "Packets dropped"),
    "headworks_network_received_bytes_total": ("counter", "Bytes received"),
    "headworks_network_sent_bytes_total": ("counter", "Bytes sent"),
}

Sample = tuple[str, Mapping[str, str], float]  # name, labels, value


def samples(report: HealthReport, machine: Machine | None) -> Iterator[Sample]:
    """Yield all health metrics."""
    for group in report.parts:
        yield from _states(group.name, "", group)
        for component in group.parts if group.id != UNITS else ():  # each unit has metrics of its own
            yield from _states(group.name, component.name, component)
    if machine is not None:
        yield from _compute(machine)
        for file_system in machine.file_systems:
            if not file_system.silent_s and not file_system.error:
                yield from _file_system(file_system)
        for link in machine.links or ():
            yield from _link(link)


def _states(group: str, name: str, component: HealthPart) -> Iterator[Sample]:
    labels = {"group": group, "part": name}
    for state in HealthState:
        yield "headworks_health_state", {**labels, "state": state.value}, component.lasting_state is state


def _compute(machine: Machine) -> Iterator[Sample]:
    if (cpus := machine.processors) is not None:
        yield "headworks_cpu_available", {}, cpus.count
        yield "headworks_cpu_seconds_total", {}, cpus.busy_s
        yield "headworks_load1", {}, cpus.load
    if (memory := machine.memory) is not None:
        yield "headworks_memory_size_bytes", {}, memory.size_bytes
        yield "headworks_memory_available_bytes", {}, memory.available_bytes
    for resource, waited in machine.pressure.items():
        for scope, seconds in (("some", waited.some_s), ("all", waited.full_s)):
            yield "headworks_pressure_waiting_seconds_total", {"resource": resource, "programs": scope}, seconds
    for name, resources in (("open_files", machine.files), ("processes", machine.processes)):
        for usage in {entry.owner: entry for entry in resources}.values():
            yield f"headworks_{name}", {"owner": usage.owner}, usage.used
            yield f"headworks_{name}_max", {"owner": usage.owner}, usage.limit


def _file_system(file_system: FileSystem) -> Iterator[Sample]:
    for name, value in {
        "size_bytes": file_system.size_bytes,
        "free_bytes": file_system.free_bytes,
        "files": file_system.files,
        "free_files": file_system.free_files,
        "read_only": file_system.read_only,
    }.items():
        yield f"headworks_filesystem_{name}", {"mountpoint": file_system.path}, value
    if file_system.operations:
        yield "headworks_filesystem_operations_total", {"mountpoint": file_system.path}, file_system.operations
        yield "headworks_filesystem_operation_seconds_total", {"mountpoint": file_system.path}, file_system.operations_s
        yield "headworks_filesystem_written_bytes_total", {"mountpoint": file_system.path}, file_system.written_bytes


def _link(link: NetworkInterface) -> Iterator[Sample]:
    for name, value in {
        "up": link.up,
        "packets_total": link.packets,
        "errors_total": link.errors,
        "dropped_total": link.dropped,
        "received_bytes_total": link.received_bytes,
        "sent_bytes_total": link.sent_bytes,
    }.items():
        yield f"headworks_network_{name}", {"device": link.name}, value
