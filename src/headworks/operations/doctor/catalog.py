"""Lists and runs the checks of `hw doctor`."""

from functools import partial

from headworks.client import Answer
from headworks.foundation.file_timeouts import call_with_timeout
from headworks.native import IS_LINUX
from headworks.operations.doctor import (
    Check,
    CheckedPlatform,
    Problem,
    Remark,
    conditions,
    homes,
    machine,
    processes,
    units,
)
lazy from headworks.operations.doctor import installation, resource_limits

NEED_LINUX = ("disk-holes", "path-length", "boot-copy", "under-service", "nodes", "releases", "repositories")
CHECK_S_MAX = 20.0  # timeout of a check that was not requested by name


def all_checks() -> dict[str, Check]:
    """All checks by ID, in reporting order."""
    checks = [
        *homes.CHECKS,
        *_linux_checks(),
        *machine.CHECKS,
        *processes.CHECKS,
        *units.CHECKS,
        *conditions.CHECKS,
    ]
    by_id: dict[str, Check] = {check.__name__.replace("_", "-"): check for check in checks}
    assert len(by_id) == len(checks), "two checks have the same name"
    return {name: check for name, check in by_id.items() if IS_LINUX or name not in NEED_LINUX}


def _linux_checks() -> list[Check]:
    if not IS_LINUX:
        return []
    return [*installation.CHECKS, *resource_limits.CHECKS]


def examine(platform: CheckedPlatform, checks: dict[str, Check]) -> Answer:
    """Run the checks and return their results as `hw.doctor/1`."""
    results = []
    for name, check in checks.items():
        remarks = []
        try:
            findings = (
                list(check(platform))
                if platform.thorough
                else call_with_timeout(partial(list, check(platform)), CHECK_S_MAX)
            )
            problems = [finding._asdict() for finding in findings if isinstance(finding, Problem)]
            remarks = [finding.text for finding in findings if isinstance(finding, Remark)]
        except Exception as error:  # report the failure as a problem and continue with the other checks
            problems = [
                Problem(
                    f"cannot run this check ({type(error).__name__}: {error})",
                    "fix the reported error and run the check again",
                )._asdict()
            ]
        platform.reported.extend(problem["text"] for problem in problems)
        title = (check.__doc__ or name).strip().splitlines()[0]
        results.append({"name": name, "title": title, "ok": not problems, "troubles": problems, "remarks": remarks})
    return {"schema": "hw.doctor/1", "home": str(platform.home), "checks": results}
