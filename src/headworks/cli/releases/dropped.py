"""Deploys an archive that was put into `modules/APP/deploy/`, and writes the result beside it.

The system process has boot start this (`system/processes/dropped_archives.py`). Its output is in
`runtime/deployments/APP/log`.
"""

from __future__ import annotations

import sys
from pathlib import Path

from headworks.cli.commands.deploy import archive_source, note_result, release, result_text
from headworks.cli.context import CliContext
from headworks.cli.main import report
from headworks.errors import Error


def deploy(cli: CliContext, app: str, archive: Path) -> tuple[int, str]:
    """The exit code, and a sentence for the result."""
    try:
        answer = release(cli, archive_source(archive, app=app))
    except Error as error:
        return report(error), str(error)
    return answer["exit_code"], result_text(answer)


def main(home: str, app: str, path: str) -> int:
    """Deploy an archive, and write the result. An archive that came meanwhile counts again."""
    cli, archive = CliContext(), Path(path)
    cli.home_given = home
    changed_ns = archive.stat().st_ctime_ns
    code, text = deploy(cli, app, archive)
    note_result(archive, text, changed_ns)
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
