"""Key handling: maps a scene and a key to the next UI state. Pure.

Anything beyond the screen is returned as an effect, which `live_view.py` executes. The equivalent keys of htop, k9s,
lazydocker, process-compose, vi and less are accepted too.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from headworks.cli.top import actions
from headworks.cli.top.layout import list_height
from headworks.cli.top.listing import ORDERS
from headworks.cli.top.model import FULL, HEALTH, LIST, OUTPUT, PANE, WHY, Choice, Notice, Scene, UnitAction
from headworks.cli.top.panes import scroll_position

TYPED_MAX = 200
KEY_NOTICE = "key"  # the ID of a notice about a key press, which the next key dismisses

# Aliases from other tools and terminals.
KEY_ALIASES = {
    "k": "up",
    "j": "down",
    "ctrl-p": "up",
    "g": "home",
    "G": "end",
    "ctrl-b": "page-up",
    "ctrl-f": "page-down",
    "f1": "?",
    "f3": "/",
    "f4": "/",
    "f6": "o",
    "f7": "s",
    "f9": "x",
    "f10": "q",
    "ctrl-r": "r",
    "Q": "q",
    "shift-tab": "tab",
    ">": "o",
    "<": "O",
    "ctrl-d": "page-down",
    "ctrl-u": "page-up",
    "d": "w",
    "l": "enter",
}
IN_PANE = {" ": "page-down", "b": "page-up", "f": "end"}  # as in less
ORDER_KEYS = {"P": "cpu", "M": "memory", "T": "for", "N": "name"}  # as in htop


@dataclass(frozen=True, slots=True)
class Effect:
    """A side effect of a key.

    `kind` is `leave`, `suspend`, `redraw`, `request`, or the output to read: `older`, `newer`, `oldest` or `newest`.
    """

    kind: str
    action: UnitAction | None = None


Result = tuple[Choice, Effect | None]


def press(scene: Scene, key: str) -> Result:
    """Return the UI state after a key press, and its effect, if any."""
    choice = scene.choice
    choice = replace(choice, notices=tuple(notice for notice in choice.notices if notice.id != KEY_NOTICE))
    scene = replace(scene, choice=choice)
    if not key:  # an unrecognized sequence from the terminal
        return choice, None
    if key in ("ctrl-l", "ctrl-z"):
        return choice, Effect("redraw" if key == "ctrl-l" else "suspend")
    if key == "ctrl-c":
        return choice, Effect("leave")
    if choice.typing:
        return _type(choice, key), None
    if choice.question is not None:
        return _handle_confirmation(choice, choice.question, key)
    key = KEY_ALIASES.get(key, key)
    if choice.focus != LIST or choice.has_help:
        key = IN_PANE.get(key, key)
    if key == "q":
        return (replace(choice, has_help=False), None) if choice.has_help else (choice, Effect("leave"))
    if choice.has_help:
        return _handle_help_key(scene, key)
    if choice.menu:
        return _handle_menu_key(choice, key), None
    if key in MOVES:
        return _move(scene, key) if choice.focus == LIST else _scroll(scene, key)
    if key in CHOICES:
        return CHOICES[key](scene), None
    if key in ORDER_KEYS:
        return replace(choice, order=ORDER_KEYS[key], top=0), None
    return (_act(scene, key), None) if key in actions.KEYS else (choice, None)


# --- moving

MOVES = ("up", "down", "page-up", "page-down", "home", "end")


def _move(scene: Scene, key: str) -> Result:
    """Select another instance."""
    choice, names = scene.choice, [row.name for row in scene.rows if row.name]
    if not names:
        return choice, None
    page = max(1, list_height(scene) - 1)
    if choice.selected not in names:
        index = len(names) - 1 if key == "end" else 0
    else:
        steps = {"up": -1, "down": 1, "page-up": -page, "page-down": page, "home": -len(names), "end": len(names)}
        index = min(max(names.index(choice.selected) + steps[key], 0), len(names) - 1)
    return select_instance(choice, names[index]), None


def select_instance(choice: Choice, name: str) -> Choice:
    """Select an instance. If the selection changes, reset the scroll position and search of the lower pane."""
    return choice if name == choice.selected else replace(choice, selected=name, place=None, find="")


def _scroll(scene: Scene, key: str) -> Result:
    """Scroll the lower pane."""
    position, more = scroll_position(scene, key)
    return replace(scene.choice, place=position), Effect(more) if more else None


# --- view selection


def _escape(scene: Scene) -> Choice:
    """Go back one step."""
    choice = scene.choice
    if choice.focus != LIST:
        return replace(choice, focus=LIST, place=None, find="")
    if choice.notices:
        return replace(choice, notices=())
    if choice.filter:
        return replace(choice, filter="", top=0)
    if choice.marked:
        return replace(choice, marked=frozenset())
    return replace(select_instance(choice, ""), pane=OUTPUT, top=0)


def _enter(scene: Scene) -> Choice:
    """Toggle full screen for the lower pane."""
    return replace(scene.choice, focus=LIST if scene.choice.focus == FULL else FULL)


def _tab(scene: Scene) -> Choice:
    return replace(scene.choice, focus=PANE if scene.choice.focus == LIST else LIST)


def _pane_action(pane: str) -> Callable[[Scene], Choice]:
    """A handler that shows this view in the lower pane, or returns to the output if it is already shown."""

    def chosen(scene: Scene) -> Choice:
        choice = scene.choice
        if pane == WHY and not choice.selected:
            first = next((row.name for row in scene.rows if row.name), "")
            choice = select_instance(choice, first)
        return replace(choice, pane=OUTPUT if choice.pane == pane else pane, place=None)

    return chosen


def _search(scene: Scene) -> Choice:
    """Filter the list, or search the output if the lower pane has the focus."""
    if scene.choice.focus == LIST:
        return replace(scene.choice, typing="filter")
    return replace(scene.choice, typing="find", pane=OUTPUT)


def _cycle_order(step: int) -> Callable[[Scene], Choice]:
    def chosen(scene: Scene) -> Choice:
        orders = list(ORDERS)
        index = (orders.index(scene.choice.order) + step) % len(orders)
        return replace(scene.choice, order=orders[index], top=0)

    return chosen


def _mark(scene: Scene) -> Choice:
    """Toggle the mark of the selected instance, and select the next one."""
    choice = scene.choice
    if not choice.selected:
        return choice
    return _move(replace(scene, choice=replace(choice, marked=choice.marked ^ {choice.selected})), "down")[0]


def _menu(scene: Scene) -> Choice:
    choice = scene.choice
    available = actions.possible(scene.platform, actions.targets(scene.platform, choice.selected, choice.marked))
    return replace(choice, menu=available) if available else _prompt_for_selection(choice)


CHOICES: dict[str, Callable[[Scene], Choice]] = {
    "esc": _escape,
    "enter": _enter,
    "tab": _tab,
    "w": _pane_action(WHY),
    "H": _pane_action(HEALTH),
    "/": _search,
    "o": _cycle_order(1),
    "O": _cycle_order(-1),
    " ": _mark,
    "a": _menu,
    "?": lambda scene: replace(scene.choice, has_help=True, place=None),
}


# --- text input, confirmations and menus


def _type(choice: Choice, key: str) -> Choice:
    """Handle a key while a filter or search is being typed. Results update on each key."""
    text: str = getattr(choice, choice.typing)
    if key == "enter":
        return replace(choice, typing="")
    if key == "esc":
        return _with_input(replace(choice, typing=""), choice.typing, "")
    if key in ("backspace", "ctrl-u", "ctrl-w"):
        kept = {"backspace": text[:-1], "ctrl-u": "", "ctrl-w": text.rstrip().rpartition(" ")[0]}[key]
        return _with_input(choice, choice.typing, kept)
    return _with_input(choice, choice.typing, (text + key)[:TYPED_MAX]) if len(key) == 1 else choice


def _with_input(choice: Choice, name: str, text: str) -> Choice:
    return replace(choice, filter=text, top=0) if name == "filter" else replace(choice, find=text, place=None)


def _handle_confirmation(choice: Choice, action: UnitAction, key: str) -> Result:
    """Handle a key at a confirmation prompt. Only `y` and Enter confirm."""
    choice = replace(choice, question=None)
    if key not in ("y", "Y", "enter"):
        return choice, None
    return replace(choice, marked=frozenset()), Effect("request", action)


def _handle_menu_key(choice: Choice, key: str) -> Choice:
    return replace(choice, menu=(), question=actions.action_of(key, choice.menu))


def _handle_help_key(scene: Scene, key: str) -> Result:
    if key in MOVES:
        return _scroll(scene, key)
    return replace(scene.choice, has_help=False, place=None), None


def _act(scene: Scene, key: str) -> Choice:
    """Ask for confirmation of the action that a key is bound to."""
    choice, platform = scene.choice, scene.platform
    names = actions.targets(platform, choice.selected, choice.marked)
    if not names:
        return _prompt_for_selection(choice)
    action = actions.action_of(key, actions.possible(platform, names))
    if action is not None:
        return replace(choice, question=action)
    verb, name = actions.KEYS[key][0], actions.format_targets(UnitAction("", names))
    return replace(
        choice, notices=(Notice(KEY_NOTICE, f"cannot {verb} {name} now; press `a` for available actions", "yellow"),)
    )


def _prompt_for_selection(choice: Choice) -> Choice:
    return replace(choice, notices=(Notice(KEY_NOTICE, "select a unit first: ↓", "yellow"),))
