"""Builds the engine for the latest readings from `engines: {values: …}`: embedded, optionally with Redis."""

import re
from functools import partial

from headworks.config.building.credentials import admitted
from headworks.config.building.declared import Declared
from headworks.foundation.plaintext import admit_plaintext

KEY_PATH = ("engines", "values")
_REDIS = re.compile(r"rediss?://\S+")
_PASSWORD = re.compile(r"^rediss?://[^@/:]*:([^@/]+)@|[?&]password=([^&]+)")


def build_values(declared: Declared, written: str) -> str:
    """Validate the address and return it with its password references unexpanded."""
    address = declared.text(written, *KEY_PATH, secrets=True)
    if address == "embedded":
        return address
    if not _REDIS.fullmatch(address):
        hint = "allowed: embedded, redis://HOST:PORT/0, and rediss:// with TLS"
        declared.refuse(KEY_PATH, f"unsupported values engine `{address}`", hint)
    elif any("${" not in (login or option) for login, option in _PASSWORD.findall(address)):
        hint = 'store it in a file with mode 0600 and write "redis://:${file:redis.password}@HOST"'
        declared.refuse(
            KEY_PATH, "a literal password is not allowed because the configuration is stored and displayed", hint
        )
    elif address.startswith("redis://"):
        return admitted(declared, KEY_PATH, address, partial(admit_plaintext, remedy="use rediss://"))
    return address
