"""The command of every stage. It hands the stage to a shared worker if it may, and otherwise runs it."""

import gc
import os
import sys

from headworks.host.stage_workers import DIRECTORY_VARIABLE
lazy from headworks.stage.placeholder import become_placeholder
lazy from headworks.stage.running import run_in_own_process


def main() -> int:
    """Imports are late, because a placeholder needs none of the stage's code."""
    gc.disable()  # modules leave hardly any garbage, and records wait while a changed stage starts
    fallback = ""
    if directory := os.environ.get(DIRECTORY_VARIABLE):
        fallback = become_placeholder(directory)
        print(f"running in its own process: {fallback}", file=sys.stderr)
    return run_in_own_process(fallback)


if __name__ == "__main__":
    sys.exit(main())
