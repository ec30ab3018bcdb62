"""Entry point of the git hooks. Installed hooks name this module, so it must not move.

Read next: `operations/releases/git_hooks.py`.
"""

import os
import sys

from headworks.cli.context import CliContext
from headworks.cli.main import report
from headworks.client.grant import act_as
from headworks.errors import Error
from headworks.exit_codes import Exit
from headworks.host.forced_command import CREDENTIAL_VARIABLE
from headworks.operations.listener import Listener
from headworks.operations.releases.git_hooks import Update, post_receive, pre_receive, report_failure


def main(hook: str, app: str) -> int:
    """Run a hook. Git relays its output, and rejects the push if `pre-receive` fails."""
    act_as(os.environ.pop(CREDENTIAL_VARIABLE, ""))
    cli = CliContext()
    listener, updates = Listener(cli.message), [Update(*line.split()) for line in sys.stdin]
    try:
        if hook == "pre-receive":
            pre_receive(listener, cli.client(), app, updates)
            return Exit.OK
        code = post_receive(listener, cli.client(), app, updates)
    except Error as error:
        code = report(error)
    if code and hook == "post-receive":
        report_failure(listener, cli.client(), app, code)
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2]))
