"""The run hook for persistent data: volumes, `data:` and `shared:`. Read next: `host/volumes/local.py`."""

from pathlib import Path

from headworks.host.data_directories import credentials, prepare_data_dir
from headworks.host.process_log import log
from headworks.host.releases.folders import AppFolder
from headworks.host.releases.shared_paths import reconcile
from headworks.host.volumes.local import LocalVolume, volumes_of
from headworks.system.runs.hooks.interface import PendingRun, RunHook


class StorageHook(RunHook):
    """Creates the unit's directories, and rejects a start while its data is unallocated, unmounted or lost."""

    def prepare(self, run: PendingRun) -> None:
        home, unit = run.installation.home, run.unit
        for spec in volumes_of(home, unit):
            account = credentials(unit)
            LocalVolume(home, spec).prepare(run.id, (account["user"], account["group"]) if account else None)
        run.request.env.update(prepare_data_dir(home, unit, run.id))
        for failure in reconcile(AppFolder(Path(home), unit.app), unit.version) if unit.content else ():
            log(failure.message)  # both copies are kept, and the next deployment is refused
