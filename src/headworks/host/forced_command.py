"""The command that sshd runs for the key of a grant, whatever the client asks for.

`authorized_keys` names a script in the home rather than an interpreter, which `hw self-update` may remove. The system
process rewrites the script, so it always runs the platform's current version.

Read next: `cli/remote/server.py`.
"""

import os
import shlex
import sys
from pathlib import Path

from headworks.foundation import files
from headworks.home import Layout

CREDENTIAL_VARIABLE = "HEADWORKS_PUSH_CREDENTIAL"  # passes the grant through Git to its hooks
# -P: the working directory, which units can write to, is not searched for modules.
SCRIPT = '#!/bin/sh\nexec {python} -P -X utf8 -m headworks.cli.remote {home} "$1"\n'


def forced_command(home: Path, grant: str) -> str:
    """The shell command for the grant with this ID."""
    return shlex.join(["/bin/sh", str(home.absolute() / Layout.REMOTE_SCRIPT), grant])


def install_script(home: Path) -> None:
    """Point the script at this interpreter. Raises OSError."""
    path = home / Layout.REMOTE_SCRIPT
    text = os.fsencode(SCRIPT.format(python=shlex.quote(sys.executable), home=shlex.quote(str(home.absolute()))))
    if not path.exists() or path.read_bytes() != text:
        files.replace(path, text, durable=True, shared=True)
