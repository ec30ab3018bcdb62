"""Hard limits on configurations and requests.

Two validators share them: `config/` reports errors with their location in the file, and `system/requests/validate.py`
rejects what is sent directly to the API.
"""

import re

NAME = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9_-]{0,62}[A-Za-z0-9])?", re.ASCII)  # of units and apps
NODE_NAME = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?", re.ASCII)  # a DNS label
RELEASE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._+-]{0,63}", re.ASCII)  # release names are also directory names
CPUS_MAX = 4096  # per machine
INSTANCES_MAX = 100_000  # of all units together
POOLS_MAX = 1000
POOL_SLOTS_MAX = 10_000  # of one pool
UNIT_BYTES_MAX = 256 * 1024  # of one unit's specification
CONFIG_BYTES_MAX = 64 * 1024 * 1024  # of all units and topics, which are written in one transaction
ARGUMENT_BYTES_MAX = 128 * 1024 - 1  # Linux's limit for one argument or `NAME=value`
ARGUMENTS_BYTES_MAX = 64 * 1024  # of `hw run NAME -- ARGUMENTS`, all together
REASON_CHARS_MAX = 200  # of `hw pause --reason`, which the console shows in its banner
REQUEST_ARGS_BYTES_MAX = 256 * 1024  # of the `args` of one request, as JSON
DISK_LIMIT_MIN = 200_000_000  # bytes: room for the platform's own journals and a little output
EVERY_S_MIN = 0.1  # the shortest interval for schedules and probes
CONSOLE_SESSION_S = 30 * 86400  # of a login, and of its cookie
