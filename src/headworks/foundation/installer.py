"""The command that installs package extras into the Python environment of Headworks, and whether Headworks may run it.

`headworks/extras.py` lists the extras.
"""

import json
import os
import re
import sys
from importlib.util import find_spec
from typing import NamedTuple
lazy from importlib import metadata

from headworks.native.paths import quote

OWNED_FILE = "headworks-environment.json"  # in the prefix: {"wheels": DIRECTORY, "constraints": FILE}, or nulls
OPT_OUT = "HEADWORKS_INSTALL_EXTRAS"


def can_install() -> bool:
    """Whether this process may add extras to its own environment."""
    return owned_environment(sys.prefix) is not None


class OwnedEnvironment(NamedTuple):
    """An environment that `./hw`, `boot.sh`, a bundle or `hw self-update` has created."""

    pip_options: list[str]

    @property
    def has_wheels(self) -> bool:
        """Whether it needs no package index."""
        return "--no-index" in self.pip_options


def owned_environment(prefix: str) -> OwnedEnvironment | None:
    """None unless this process may install extras into the environment."""
    may_install = os.environ.get(OPT_OUT) != "0" and os.access(prefix, os.W_OK)
    return _read_owned(prefix) if may_install else None


def _read_owned(prefix: str) -> OwnedEnvironment | None:
    try:
        with open(os.path.join(prefix, OWNED_FILE)) as file:
            settings = dict(json.load(file))
    except OSError, ValueError, TypeError:
        return None
    options = []
    if wheels := settings.get("wheels"):
        options += ["--no-index", "--find-links", os.path.join(prefix, wheels)]
    if constraints := settings.get("constraints"):
        options += ["--constraint", os.path.join(prefix, constraints)]
    return OwnedEnvironment(options)


def requirements(extras: str) -> list[str]:
    """The dependencies of comma-separated extras. The name `headworks` on a package index is not this project."""
    matches = (re.fullmatch(r"(.+?) *; *extra == .([\w-]+).", text) for text in metadata.requires("headworks") or ())
    return sorted({match[1] for match in matches if match and match[2] in extras.split(",")})


def install_command(extras: str, python: str = "") -> str:
    """The command names the interpreter, because the `pip` on PATH usually belongs to another environment."""
    python = python or _own_python()
    prefix = os.path.dirname(os.path.dirname(python))
    installer = [python, "-m", "pip", "install"] if find_spec("pip") else ["uv", "pip", "install", "--python", python]
    options = owned.pip_options if (owned := _read_owned(prefix)) else []
    words = [*installer, *options, *requirements(extras)]
    return ("" if os.access(prefix, os.W_OK) else "sudo ") + " ".join(map(quote, words))


def _own_python() -> str:
    """The `python` of units only borrows the packages of Headworks, and has a link to its `hw`."""
    directory = os.path.dirname(sys.executable)
    if os.path.basename(directory) == "first" and os.path.islink(f"{directory}/hw"):
        return os.path.join(os.path.dirname(os.readlink(f"{directory}/hw")), "python")
    return sys.executable
