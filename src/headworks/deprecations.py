"""Deprecated spellings, and the annotations that give the history of a configuration key.

A deprecated spelling is never removed, and behaves exactly like its replacement. Only `hw validate` mentions it. Help,
completion and suggestions omit it, and the reference lists it in a separate table.

Commands and address options are declared here. A key is declared at its field in `config/schema/`, as
`Annotated[TYPE, Replaced(…)]`.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import NamedTuple


class Added(NamedTuple):
    """The first version that accepts a key."""

    version: str


class Replaced(NamedTuple):
    """The current spelling, and the first version that accepts it."""

    by: str
    version: str

    def notice(self, old: str) -> tuple[str, str]:
        """Return the message and hint for a use of the old spelling."""
        return f"`{old}` is deprecated but keeps working", f"write `{self.by}`, which requires version {self.version}"


# A command becomes a hidden alias of its replacement in the same group. An option stays declared, but is hidden.
COMMANDS = {
    "hw history": Replaced("hw releases", "0.2.0"),
    "hw push": Replaced("hw send", "0.2.0"),
    "hw upgrade --healthy-for": Replaced("hw self-update --healthy-for", "0.2.0"),
    "hw upgrade --installed": Replaced("hw self-update --installed", "0.2.0"),
    "hw app remove": Replaced("hw app rm", "0.3.0"),
    "hw console remove": Replaced("hw console rm", "0.3.0"),
    "hw plugin remove": Replaced("hw plugin rm", "0.3.0"),
    "hw stage acknowledge": Replaced("hw stage ack", "0.3.0"),
    "hw topic acknowledge": Replaced("hw topic ack", "0.3.0"),
    "hw topic mend": Replaced("hw topic repair", "0.3.0"),
}
TLS_OPTIONS = {  # in the addresses of connectors and cluster stores
    "cert": Replaced("certificate", "0.3.0"),
    "cert_key": Replaced("key", "0.3.0"),
}


def deprecated_command(argv: Sequence[str]) -> str | None:
    """Return the entry of `COMMANDS` that a command line uses. Misses a command that follows a global option."""
    if not argv or os.path.basename(argv[0]) not in ("hw", "headworks"):
        return None
    options = [argument.partition("=")[0] for argument in argv[2:] if argument.startswith("--")]
    candidates = [argv[1:2], argv[1:3], *([*argv[1:2], option] for option in options)]
    return next((line for words in candidates if (line := " ".join(["hw", *words])) in COMMANDS), None)
