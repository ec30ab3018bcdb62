"""The sizes and seeds of `./test --nightly` (see tests/support/sizes.py)."""

import os
import time

SEEDS_A_DAY = 100_000
SIZES = {
    "HYPOTHESIS_PROFILE": "explore",
    "SIMULATION_SEEDS": "70000",
    "PLANT_SEEDS": "20000",
    "TIME_SEEDS": "2000",
    "SIMULATED_MONTHS": "10500",
    "LOG_KILLS": "2000",
    "COMPACTED_KILLS": "300",
    "POWER_CUTS": "40",
    "REDO_CUTS": "10",
    "ENDURANCE_SEEDS": "10",
    "BROKER_KILLS": "2000",
    "CHANNEL_KILLS": "1000",
    "ETCD_KILLS": "300",
    "BAD_RELEASES": "100",
    "UPGRADE_BOOT_DEATHS": "100",
    "NODE_FAULTS": "300",
    "NODE_CLIENTS": "10000",
    "NODE_ROUNDS": "400",
    "STAGE_KILLS": "100",
    "STAGE_CHANGES": "100",
    "CHAIN_SEEDS": "10000",
    "CHAIN_KILLS": "500",
    "DIFFERENTIAL_SEEDS": "20",
    "STAGE_REWIRINGS": "5",
    "BOOT_SH_MACHINES": "10",
    "STORE_KILLS": "300",
    "STORE_INCREMENTS": "1000",
    "STORE_NOTIFIED": "all",
    "STORE_MOVES": "4000",
    "ZOOKEEPER_CALLS": "400",
    "ZOOKEEPER_MUTANTS_STEP": "1",
    "MANY_UNITS": "10000",
    "NONSENSE_ROUNDS": "500",
    "REDIS_READINGS": "500000",
    "RANDOM_CONFIGURATIONS": "200",
    "KGO_TEST_RECORDS": "500000",
    "KGO_TESTS": ".",
    "LIBRDKAFKA_TESTS": "all",
    "FOREIGN_TESTS_S": "7200",
    "CONSOLE_BEHIND_NGINX": "1",
    "CONSOLE_PICTURES": "1",
    "PROGRAM_STARTS": "all",
    "PYTEST_TIMEOUT": "14400",  # full-size tests exceed the default timeout
}


def nightly_variables(small: bool) -> dict[str, str]:
    """Return the nightly sizes (unless `small`) and today's seed. The caller's environment overrides them."""
    sizes = {**({} if small else SIZES), "TEST_SEED": str(int(time.time() // 86_400) * SEEDS_A_DAY)}
    sizes |= {name: os.environ[name] for name in sizes if name in os.environ}
    print(f"To reproduce this run: TEST_SEED={sizes['TEST_SEED']} ./test --nightly", flush=True)
    return sizes
