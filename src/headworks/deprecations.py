"""Deprecated spellings of commands, options and configuration keys.

A deprecated spelling is never removed, and keeps its behaviour. Only `hw validate` mentions it. Help, completion and
suggestions omit it, and the reference lists it in a separate table.

All of them are declared here. A deprecated key keeps its field in `config/schema/`, annotated with its entry.
"""

import os
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple


class Replaced(NamedTuple):
    """The current spelling, and the first version that accepts it."""

    by: str
    version: str

    def notice(self, old: str) -> tuple[str, str]:
        """Return the message and hint for a use of the old spelling."""
        return f"`{old}` is deprecated but keeps working", f"write `{self.by}`, which requires version {self.version}"

    def conflict(self, old: str) -> tuple[str, str]:
        """Return the message and hint for a use of both spellings."""
        return f"`{old}` is the older name of `{self.by}`", "remove one of them"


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
    "hw archive": Replaced("hw rotate-events", "0.5.0"),
    "hw keep archive": Replaced("hw keep events", "0.5.0"),
}
# These keep their own definition, because the replacement has other arguments or effects. They are only hidden.
SUPERSEDED_COMMANDS = {"hw console token": Replaced("hw access add NAME --role ROLE --token", "0.4.0")}
ALL_COMMANDS = COMMANDS | SUPERSEDED_COMMANDS
UNIT_KEYS = {"cpus": Replaced("cpu_affinity", "0.3.0")}
TLS_OPTIONS = {  # in the addresses of connectors and cluster stores
    "cert": Replaced("certificate", "0.3.0"),
    "cert_key": Replaced("key", "0.3.0"),
}


def deprecated_commands(argv: Sequence[str]) -> Iterator[str]:
    """Yield the entries of `ALL_COMMANDS` that a command line uses, including the simple commands of `sh -c`."""
    program, arguments = os.path.basename(argv[0]) if argv else "", list(argv[1:])
    if program in ("sh", "bash") and len(arguments) > 1 and re.fullmatch("-[a-z]*c", arguments[0]):
        for command in re.split(r"[;&|()\n]|\b(?:exec|then|else|do) ", arguments[1]):
            yield from deprecated_commands(command.split())
    elif program in ("hw", "headworks"):
        while arguments and arguments[0].startswith(("--home", "--node")):
            del arguments[: 1 if "=" in arguments[0] else 2]
        options = [word.partition("=")[0] for word in arguments if word.startswith("--")]
        candidates = [arguments[:1], arguments[:2], *([*arguments[:1], option] for option in options)]
        yield from sorted({" ".join(["hw", *words]) for words in candidates} & ALL_COMMANDS.keys())
