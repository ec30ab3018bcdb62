"""A small size of every benchmark, and the lines that it must print."""

import os
import subprocess
import sys

import pytest

from support import costs
from support.tidy import ROOT

SMALL: dict[str, tuple[str, ...]] = {  # command: expected output lines
    "supervision --peers supervisord --units 9 --rounds 1 --idle 1 --only many": ("| 9 units started |", "supervisord"),
    "supervision_scale --crowd 20 --units 10 --trials 10 --storm 1": (
        "| … units restarted | 0 |",
        "| leaked processes after 10 stops of uncooperative units | 0 |",
        "| … recovery after 1 s of crashes |",
    ),
    "starts --units 9 --rounds 1": ("| restart time ÷ the loop |",),
    "reloads --peers --swaps 2 --requests 100": ("| graceful shutdown: failed requests | 0 |",),
    "upgrades --peers --good 1 --bad 3": (
        "| 1 good releases: failed requests | 0 |",
        "| 3 bad releases: failed requests | 0 |",
    ),
    "consumer_upgrades --records 3000 --swaps 3 --kills 1": (
        "| records lost | 0 |",
        "| … duplicated | 0 |",
        "| … reordered within a key | 0 |",
    ),
    "latency --seconds 4 --partitions 2": ("| producer → stage → handler, 4 s with an upgrade: median |",),
    "mqtt --rounds 1 --messages 5000": ("| stage ÷ paho |",),
    "devices modbus --count 10 --seconds 3": ("per record",),
    "whole_platform --seconds 2 --warm-up 1 --settle 1": ("| plant | plain loop |", "| 20 idle stages | Headworks |"),
    "factory --seconds 10 --loop-seconds 10 --warm-up 0": ("| reading to alarm, p99, s |",),
    "recovery --megabytes 10 --rounds 1 --interval 1": ("| increment (median) |", "| recovery from the kit |"),
    "query --rounds 1 --records 5000": ("| hw query ÷ peer |",),
    "history --days 1 --rounds 1": ("| 1 | bytes per reading |",),
    "sql_dashboard --days 4": ("| later queries |",),
    "history_changes --days 1 --millions 1": ("| correct one key |", "| join the hours of that day |"),
    "reports --meters 10": ("| 31 days of 10 meters |",),
    "interfaces --devices 3": ("| `hw values ls` |", "| console: 50 devices |", "| SQL: first query |"),
    "quiet_rules --seconds 2": ("| 50 |",),
    "alarm_latency --seconds 3": ("250ms",),
    "capture_tables --rows 2800": ("| catalog check |",),
    "recompute --records 2000": ("| recompute",),
    "charts --records 12000": ("| archive",),
    "change_capture --rows 20000": ("pg_recvlogical",),
    "stage_throughput --no-quix --rounds 1 --records 2000": ("| six `fields`", "| window |", "| to Parquet |"),
    "channel_kills --kills 8": ("| all | 8 |",),  # whole rounds of four
    "deaths --seeds 10 --kills 3": (
        "| … runs, schedules and requests lost or duplicated | 0 |",
        "| … requests lost | 0 |",
        "| … requests duplicated | 0 |",
    ),
    "soak --minutes 0.2": (
        "| … missed | 0 |",
        "| … lost | 0 |",
        "| leaked processes after shutdown | 0 |",
    ),
    "task_memory --runs 1000": ("bytes per run",),
    "store --rounds 1": ("| durable txns/s of 64 clients |",),
    "scheduling --schedules 1000 --seconds 1": ("| 1,000 schedules of 50 tasks |",),
    "repeat 3 placement --nodes 20 --units 500": ("| one more unit |",),
    "values --seconds 0.5": ("(0 lost)",),
    "values_redis --seconds 2": ("200,000; their sum is the same",),
    "console --units 20 --tabs 3 --megabytes 1 --seconds 3 --idle 1 --rounds 1": (
        "| filtering, sorting, selecting or opening units |",
        "| … full search |",
    ),
    "streams --alone --warm-up 0 --rounds 1 --records 2000": ("| read, 1 KB |",),
    "streams_engine --seconds 0.1": ("compaction",),
    "conversion --records 1000 --rounds 1": ("| two converters |",),
    "failover --failures 2": ("| PostgreSQL, leader failure: exclusive service |",),
    "edge_links fleet --edges 3 --seconds 10": ("etcd, 3 up",),
    "crash_loop --seconds 2 --pause 0.1": ("| no crash loop |",),
    "discovery --starts 2": ("| instance listens → routed |",),
    "placement --nodes 20 --units 500": ("| one more unit |",),
    "shared_store --rounds 1": ("| writers | transactions ÷ inserts |", "| 16 |"),
    "store_faults --events 20000 --faults 12 --in-pairs": ("| embedded |", "| postgresql ", "| etcd ", "| zookeeper "),
}


ALONE = (
    "upgrades ",  # its good releases have little time to become ready, as its bad ones are to fail quickly
    "store_faults ",  # watchers of etcd 3.4 catch up only with idle CPUs
    "factory ",  # needs both CPUs
)


def run_small(command: str) -> None:
    """Run an entry of `SMALL`, and check its output."""
    name, *options = command.split()
    if name == "whole_platform" and (os.geteuid() or not os.path.exists("/dev/loop-control")):
        pytest.skip("a loop device cannot be mounted here")
    if name == "interfaces" and not costs.counts_detached_processes():
        pytest.skip("perf_event_open is not permitted here")
    env = {**os.environ, "PIP_RETRIES": "1", "PIP_DEFAULT_TIMEOUT": "20"}
    script = ROOT / "benchmarks" / f"{name}.py"
    done = subprocess.run([sys.executable, script, *options], env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    for line in SMALL[command]:
        assert line in done.stdout, done.stdout
