"""Execs a supervised nginx: `python -m headworks.nodes.run_nginx CONFIGURATION [EXECUTABLE]`.

It first removes the sockets that a killed nginx leaves behind, which the new one could not bind.
"""

import os
import resource
import sys
from pathlib import Path

from headworks.errors import NotFound
from headworks.foundation import files
from headworks.nodes import nginx

if __name__ == "__main__":
    configuration = Path(sys.argv[1])
    for path in configuration.parent.iterdir():
        if path.is_socket():
            files.remove(path)
    try:
        program = sys.argv[2] if len(sys.argv) > 2 else nginx.program()[0]
    except NotFound as error:
        sys.exit(f"{error.message}: {error.hint}")
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # a service starts with a soft limit of 1,024
    os.chdir(configuration.parent)  # for relative socket paths
    os.execv(program, [program, "-e", "stderr", "-p", str(configuration.parent), "-c", str(configuration)])
