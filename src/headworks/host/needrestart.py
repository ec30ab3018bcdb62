"""Excludes our services from needrestart, which restarts services after library updates, on Ubuntu without asking.

A restart would stop all units or drop the connections through port 443. The exceptions are written even if needrestart
is not installed yet. It still lists the services as needing a restart.

Used by `operations/machine/systemd_service.py` and `operations/machine/nginx_service.py`, as root.
"""

import re
from contextlib import suppress
from pathlib import Path

from headworks.errors import Refused
from headworks.foundation import files
from headworks.host.systemd import SYSTEM_UNITS

EXCEPTIONS = Path("/etc/needrestart/conf.d/headworks.conf")
MARK = b"# Written by `hw install-"  # the first line of our unit files
_PLAIN_NAME = re.compile(r"[A-Za-z0-9_.-]+")  # names are interpolated into Perl code


def write_exceptions() -> None:
    """Write an exception for each of our installed services, or remove the file if there are none. Raises Refused."""
    units = sorted(file.name for file in SYSTEM_UNITS.glob("*headworks*.service") if _is_ours(file))
    lines = ["# Written by Headworks, which writes it again. Restart these services yourself after an update."]
    lines += [f"$nrconf{{override_rc}}{{qr(^{re.escape(unit)}$)}} = 0;" for unit in units]
    try:
        if not units:
            files.remove_durably(EXCEPTIONS)
            return
        for directory in (EXCEPTIONS.parent.parent, EXCEPTIONS.parent):
            directory.mkdir(mode=0o755, exist_ok=True)
        files.replace(
            EXCEPTIONS, "".join(f"{line}\n" for line in lines).encode(), durable=True, mode=0o644, shared=True
        )
    except OSError as error:
        text = f"cannot write {EXCEPTIONS}: {(error.strerror or 'unknown error').lower()}"
        raise Refused(text, hint="without this file, an operating system update may restart all units") from error


def _is_ours(file: Path) -> bool:
    with suppress(OSError):
        return bool(_PLAIN_NAME.fullmatch(file.name)) and file.read_bytes().startswith(MARK)
    return False
