"""The plan of an upgrade lists the tasks that will run."""

from msgspec.structs import replace

from headworks.system.api.deployment.release_plan import plan_waves
from support.releases import release, service, task


def test_a_migration_is_skipped_if_unchanged_or_on_rollback() -> None:
    old = release(1, [task("migrate", 1), task("same", 1), service("api", 2)]).spec.units
    new = release(2, [task("migrate", 1), service("api", 2)]).spec.units
    new["shop/same"] = replace(old["shop/same"], version="1.2", description="only this has changed")

    def steps(*, runs_tasks: bool) -> dict[str, str]:
        return {change.unit: change.step for _, wave in plan_waves(old, new, runs_tasks=runs_tasks) for change in wave}

    assert steps(runs_tasks=True) == {"shop/migrate": "run", "shop/same": "reload", "shop/api": "restart"}
    assert "run" not in steps(runs_tasks=False).values()
