"""The unit actions of the live view, and their descriptions. Pure.

The web console uses the same descriptions: `console/static/actions.js`.
"""

from collections.abc import Sequence

from headworks.cli.top.model import PlatformState, UnitAction
from headworks.client.responses import UnitShape
from headworks.foundation.sizes import first_few, pluralize
from headworks.names import short, unit_of

EFFECTS = {
    "start": "The unit runs until you stop it.",
    "restart": "The unit stops gracefully and is unavailable until it has started again.",
    "stop": "The unit stays stopped until you start it.",
    "reload": "The unit receives its reload signal.",
    "hold": "The unit stops and cannot start until you release the hold.",
    "unhold": "Schedules, dependencies and operators can start the unit again.",
    "run": "The task runs once, immediately.",
    "pause": "The unit's schedules and triggers are paused until you resume them. Active runs continue.",
    "resume": "The unit's schedules and triggers become active again.",
}
BULK_VERBS = ("start", "restart", "stop", "hold", "unhold")
NAMES_SHOWN_MAX = 5

# The verbs of each key. The first available one applies.
KEYS = {
    "s": ("start", "run"),
    "x": ("stop",),
    "r": ("restart", "run"),
    "n": ("run",),
    "h": ("hold", "unhold"),
    "p": ("pause", "resume"),
    "R": ("reload",),
}


def targets(platform: PlatformState, selected: str, marked: frozenset[str]) -> tuple[str, ...]:
    """The targets of an action: the marked instances, or else the selected one."""
    chosen = sorted(name for name in marked if name in platform.units)
    return tuple(chosen) or ((selected,) if selected in platform.units else ())


def possible(platform: PlatformState, names: Sequence[str]) -> tuple[UnitAction, ...]:
    """The actions that are currently available for these instances."""
    if len(names) != 1:
        by_verb = (
            (verb, tuple(name for name in names if _applies_to(verb, platform.units[name]))) for verb in BULK_VERBS
        )
        return tuple(UnitAction(verb, eligible) for verb, eligible in by_verb if eligible)
    unit = platform.units[names[0]]
    return tuple(UnitAction(verb, tuple(names)) for verb in _verbs(platform, names[0], unit))


def _applies_to(verb: str, unit: UnitShape) -> bool:
    """Whether a bulk action applies to a unit. Held units accept only `unhold`, which no other unit needs."""
    return (unit.get("wanted") == "held") == (verb == "unhold")


def _verbs(platform: PlatformState, name: str, unit: UnitShape) -> list[str]:
    if unit.get("wanted") == "held":
        return ["unhold"]
    if unit.get("kind") == "task":
        verbs = ["run", *(["stop"] if unit["pid"] else [])]
    else:
        verbs = ["restart", "stop", "reload"] if unit.get("wanted") == "up" else ["start"]
    is_paused = any(unit_of(name) in pause["units"] for pause in platform.pauses)
    has_schedule = is_paused or unit_of(name) in platform.starts
    return [*verbs, "hold", *(["resume" if is_paused else "pause"] if has_schedule else [])]


def action_of(key: str, actions: Sequence[UnitAction]) -> UnitAction | None:
    """The available action that a key is bound to, if any."""
    by_verb = {action.verb: action for action in actions}
    return next((by_verb[verb] for verb in KEYS.get(key, ()) if verb in by_verb), None)


def key_of(verb: str) -> str:
    return next(key for key, verbs in KEYS.items() if verb in verbs)


def title(action: UnitAction) -> str:
    """`Stop web`, `Restart 3 units`."""
    names = action.targets
    return f"{action.verb.capitalize()} {short(names[0]) if len(names) == 1 else pluralize(len(names), 'unit')}"


def format_targets(action: UnitAction) -> str:
    """The names of an action's targets, truncated to `NAMES_SHOWN_MAX`."""
    return first_few([short(name) for name in action.targets], NAMES_SHOWN_MAX)


def command(action: UnitAction) -> str:
    """The equivalent `hw` command."""
    return f"hw {action.verb} {' '.join(map(short, action.targets))}"
