"""The roles of access grants, and the unit names that a grant for one app may use. Pure."""

import re
from typing import Literal

from headworks.errors import Denied
from headworks.names import app_of

Role = Literal["viewer", "responder", "controller", "operator", "planner", "deployer", "admin"]
INCLUDED_ROLES: dict[str, tuple[Role, ...]] = {
    "viewer": ("viewer",),
    "responder": ("viewer", "responder"),
    "controller": ("viewer", "responder", "controller"),
    "operator": ("viewer", "responder", "operator"),
    "planner": ("viewer", "planner"),
    "deployer": ("viewer", "deployer"),
    "admin": ("viewer", "responder", "controller", "operator", "planner", "deployer", "admin"),
}
_FULL_NAME = r"[\w-]+/[\w-]+(\.\d+)?(#\d+)?(@[\w.-]+)?(#\d+)?"


def includes(role: str, needed: str) -> bool:
    """Whether `role` has all permissions of `needed`. A role of a newer version has none."""
    return needed in INCLUDED_ROLES.get(role, ())


def name_in_app(word: str, app: str) -> str:
    """Qualify the name of a unit, instance or run, so that it resolves only within `app`. Raises Denied."""
    name = word if "/" in word else f"{app}/{word}"
    if app_of(name) != app or not re.fullmatch(_FULL_NAME, name):
        raise outside_app(f"access {word[:80]!r}", app)
    return name


def outside_app(action: str, app: str) -> Denied:
    """The error for an action that may concern other apps."""
    return Denied(f"cannot {action}: your grant is limited to the app {app}", code="other_app")


def grant_ended() -> Denied:
    """The error for a credential that is not accepted."""
    message = "cannot access the platform: your grant was revoked, has expired or is suspended"
    return Denied(message, hint="ask an administrator to check `hw access ls`", code="grant_ended")


def is_internal_topic(name: str) -> bool:
    """Whether only an administrator may read the topic, because it is not redacted."""
    bare = re.split("[/:]", name.lower())[-1]
    return bare in ("logs", "events", "store.changes") or bare.startswith("__")


def check_topic(name: str) -> None:
    """Raise Denied for a topic that only an administrator may read."""
    if is_internal_topic(name):
        raise Denied(f"cannot read the topic {name}: it needs the role admin", hint="use `hw logs` or `hw events`")
