"""Decodes terminal input into key names such as `a`, `up`, `page-down`, `ctrl-r`, `f1` and `esc`. Pure.

The sequences of xterm, the Linux console, rxvt, screen and tmux are all recognized. Any other escape sequence, such as
a terminal's reply to a query, decodes to one key with an empty name.
"""

import re

LETTERS = {
    "A": "up",
    "B": "down",
    "C": "right",
    "D": "left",
    "H": "home",
    "F": "end",
    "Z": "shift-tab",
    "P": "f1",
    "Q": "f2",
    "R": "f3",
    "S": "f4",
    "M": "enter",
}
NUMBERS = {
    "1": "home",
    "2": "insert",
    "3": "delete",
    "4": "end",
    "5": "page-up",
    "6": "page-down",
    "7": "home",
    "8": "end",
    "11": "f1",
    "12": "f2",
    "13": "f3",
    "14": "f4",
    "15": "f5",
    "17": "f6",
    "18": "f7",
    "19": "f8",
    "20": "f9",
    "21": "f10",
    "23": "f11",
    "24": "f12",
}
CONSOLE = {"A": "f1", "B": "f2", "C": "f3", "D": "f4", "E": "f5"}  # the Linux virtual console
CONTROLS = {0x09: "tab", 0x0A: "enter", 0x0D: "enter", 0x08: "backspace", 0x7F: "backspace", 0x1B: "esc"}
SEQUENCE_BYTES_MAX = 64
_SEQUENCE = re.compile(rb"\x1b(?:\[\[(?P<console>[A-E])|\[(?P<numbers>[0-?]*)[ -/]*(?P<end>[@-~])|O(?P<letter>[@-~]))")
_BEGINNING = re.compile(rb"\x1b(?:\[\[?|\[[0-?]*[ -/]*|O)?")


def next_key(typed: bytes, *, is_all: bool = False) -> tuple[str, int]:
    """Return the first key in the input and its length in bytes, or 0 if it is incomplete.

    `is_all` means that no more bytes will follow, so a lone escape byte is the Esc key.
    """
    first = typed[0]
    if first == 0x1B and (match := _SEQUENCE.match(typed)):
        return _key_name(match), match.end()
    if first == 0x1B:
        is_begun = not is_all and len(typed) < SEQUENCE_BYTES_MAX and _BEGINNING.fullmatch(typed)
        return ("", 0) if is_begun else ("esc", 1)
    if first < 0x20 or first == 0x7F:
        return CONTROLS.get(first) or f"ctrl-{chr(first + 0x60)}", 1
    size = 1 if first < 0xC0 else 2 if first < 0xE0 else 3 if first < 0xF0 else 4
    if len(typed) < size and not is_all:
        return "", 0
    text = typed[:size].decode("utf-8", "ignore")
    return (text, size) if text.isprintable() and len(text) == 1 else ("", 1)


def _key_name(match: re.Match[bytes]) -> str:
    parts = {name: (value or b"").decode() for name, value in match.groupdict().items()}
    if parts["console"]:
        return CONSOLE[parts["console"]]
    if parts["letter"]:
        return LETTERS.get(parts["letter"], "")
    number = parts["numbers"].partition(";")[0]
    if parts["end"] == "~":
        return NUMBERS.get(number, "")
    return LETTERS.get(parts["end"], "") if number in ("", "1") and parts["end"] != "M" else ""
