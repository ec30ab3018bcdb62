"""Limits: what no configuration may go beyond, from a command or through the API.

Kept here because two must agree on them. `config/` tells people with the place in their file, and
`system/requests/validate.py` refuses what came to the API without having been a file.
"""

from __future__ import annotations

import re

NAME = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9_-]{0,62}[A-Za-z0-9])?", re.ASCII)  # of units and apps
NODE_NAME = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?", re.ASCII)  # a part of its name in the DNS
RELEASE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._+-]{0,63}", re.ASCII)  # names of releases, which are names of folders
CPUS_MAX = 4096  # processors of a machine
INSTANCES_MAX = 100_000  # of all units together
POOLS_MAX = 1000
POOL_SLOTS_MAX = 10_000  # of one pool
UNIT_BYTES_MAX = 256 * 1024  # of one unit's specification
CONFIG_BYTES_MAX = 64 * 1024 * 1024  # of all units and topics: one transaction writes them
ARGUMENT_BYTES_MAX = 128 * 1024 - 1  # of one argument, or of one `NAME=value`: the limit of Linux
ARGUMENTS_BYTES_MAX = 64 * 1024  # of `hw run NAME -- ARGUMENTS`, all together
REASON_CHARS_MAX = 200  # of `hw pause --reason`: the banner of the console shows it
REQUEST_ARGS_BYTES_MAX = 256 * 1024  # of the `args` of one request, as JSON
DISK_LIMIT_MIN = 200_000_000  # bytes: what the journals of the platform itself may need, and a little output
EVERY_S_MIN = 0.1  # nothing is started or asked more often
CONSOLE_SESSION_S = 30 * 86400  # of a login, and of its cookie
