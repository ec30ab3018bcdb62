"""The values of `${node}` and `${label:NAME}`. A standalone platform is named `local` and has no labels.

`nodes/identity.py` and `system/cluster/members.py` write the files that are read here, so both work offline.
"""

import json
from pathlib import Path

from headworks.config.reading.variables import VariableError
from headworks.home import Layout

STANDALONE = "local"


def node_name(home: str) -> str:
    """Read the current name, which changes when the home joins or leaves a cluster. Raises VariableError."""
    path = Path(home, Layout.NODE_IDENTITY)
    try:
        return str(json.loads(path.read_bytes())["name"])
    except FileNotFoundError:
        return STANDALONE
    except OSError, ValueError, KeyError, TypeError:
        raise VariableError(f"`${{node}}` is unknown because {path} is unreadable", "run `hw doctor`") from None


def member_names(home: str) -> set[str]:
    """Read the last known names of the cluster's nodes. Empty if they are unknown."""
    try:
        return set(json.loads(Path(home, Layout.NODE_MEMBERS).read_bytes()))
    except OSError, ValueError, TypeError:
        return set()


def node_label(home: str, label: str) -> str | None:
    """Read the last known value of one of this node's labels. Raises VariableError."""
    if not Path(home, Layout.NODE_IDENTITY).exists():
        return None
    name, path = node_name(home), Path(home, Layout.NODE_MEMBERS)
    try:
        labels: dict[str, str] = json.loads(path.read_bytes())[name]["member"].get("labels", {})
    except OSError, ValueError, KeyError, TypeError:
        message = f"label `{label}` is unknown because {path} is unreadable"
        raise VariableError(message, "check the connection to the cluster with `hw node ls`") from None
    return labels.get(label)
