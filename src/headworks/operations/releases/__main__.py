"""Entry point of the background jobs: `python -m headworks.operations.releases JOB HOME ARGUMENT...`.

Boot starts them for the system process (`system/processes/release_jobs.py`), with stderr redirected to
`runtime/deployments/APP/log`.
"""

import sys
from collections.abc import Callable

from headworks.client import OUTAGE_TIMEOUT_S, Client
from headworks.config.reading.diagnostics import render
from headworks.errors import Error
from headworks.operations.listener import Listener
from headworks.operations.releases import deployment, fetching, rebuilding
from headworks.operations.self_update import cluster

JOBS: dict[str, Callable[..., int]] = {
    "deploy": deployment.deploy_dropped,
    "fetch": fetching.run,
    "rebuild": rebuilding.run,
    "update": cluster.catch_up,
}


def main(job: str, home: str, *arguments: str) -> int:
    """Run a job and return its exit code."""
    listener = Listener(lambda text, _: print(text, file=sys.stderr, flush=True))
    try:
        return JOBS[job](listener, Client(home, away_s=OUTAGE_TIMEOUT_S), *arguments)
    except Error as error:
        listener.step(render(error, None) if "mistakes" in error.detail else str(error))
        return int(error.detail.get("exit_code", error.exit_code))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
