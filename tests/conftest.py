"""Shared test setup: pytest and Hypothesis settings, and a temporary home.

Helpers for each component are in tests/support/<part>.py.
"""

import gc
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
import pytest_timeout
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from headworks import GARBAGE_OBJECTS
from support.ports import own_folder
from support.time_limits import slowdown

pytest_plugins = ["support.costs", "support.ordering"]

SERVICE = Path("/var/lib/headworks")
CALLERS_VARIABLES = "HEADWORKS_", "NOTIFY_SOCKET", "LISTEN_", "SUDO_USER"

# Derandomised, so that only a code change can make a test fail. To search for new examples, run
# with HYPOTHESIS_PROFILE=explore.
_SHARED = {"deadline": None, "database": None, "print_blob": True, "suppress_health_check": [HealthCheck.too_slow]}
settings.register_profile("steady", derandomize=True, **_SHARED)
settings.register_profile("explore", max_examples=2_000, **_SHARED)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "steady"))
if "HYPOTHESIS_PROFILE" not in os.environ:
    # Hypothesis also tries constants of all modules that are imported so far, and those differ from run to run.
    providers.is_local_module_file = lambda path: False


def pytest_configure() -> None:
    """Isolate the tests from the caller's platforms: `hw` finds a server's platform regardless of HOME."""
    if SERVICE.exists():
        text = f"cannot run the tests beside the platform in {SERVICE}: their commands could reach it"
        raise pytest.UsageError(f"{text}\nhint: run them on a machine that boot.sh has not set up; no test has run")
    for name in [name for name in os.environ if name.startswith(CALLERS_VARIABLES)]:
        del os.environ[name]
    os.environ["HEADWORKS_AUTHORIZED_KEYS"] = f"{os.devnull}/authorized_keys"  # never the caller's ~/.ssh


def pytest_sessionstart(session: pytest.Session) -> None:
    """Under ./test, give each worker its own session, because Linux divides CPU time between sessions (autogroup).

    Every process of a platform has one, so together they would starve all workers and the servers that these start.
    """
    if hasattr(session.config, "workerinput") and "TEST_STAGE_MARK" in os.environ:
        os.setsid()


def pytest_collection() -> None:
    """Use the same garbage collection thresholds as the product's processes."""
    gc.set_threshold(GARBAGE_OBJECTS)


def pytest_collection_finish() -> None:
    """Exclude the collected modules and tests from later garbage collections."""
    gc.freeze()


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: pytest_timeout.Settings) -> bool:
    """Stretch the timeout of a test on a slow or busy machine."""
    return pytest_timeout.pytest_timeout_set_timer(item, settings._replace(timeout=settings.timeout * slowdown()))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Report failures immediately: pytest waits until the end of a stage, which may take hours."""
    if report.failed:
        reasons = [line[:300] for line in report.longreprtext.splitlines() if line.startswith("E ")]
        print(f"\nfailed: {report.nodeid}", *reasons[-20:], sep="\n", flush=True)


@pytest.fixture
def short_path() -> Iterator[Path]:
    """An empty directory for homes, short enough to keep Unix socket paths below 100 bytes."""
    folder = own_folder()
    yield folder
    shutil.rmtree(folder, ignore_errors=True)
