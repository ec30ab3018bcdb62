"""Removes or escapes control characters, so that untrusted text is safe to show in a terminal or a message."""

import json

from headworks.foundation.regexes import regex

SGR = regex(r"\x1b\[[0-9;:]*m")
_CONTROL = regex(
    r"(\x1b\[[0-9;:]*m)"  # colours (SGR), the only sequences that are kept
    r"|(?:\x1b\[|\x9b)[0-?]*[ -/]*[@-~]"  # CSI: cursor movement, erasing, terminal queries
    r"|(?:\x1b[\]PX^_]|[\x90\x98\x9d-\x9f])[^\x07\x1b\x9c]*(?:\x07|\x1b\\|\x9c)"  # titles and other control strings
    r"|\x1b[ -/]*[0-~]?|[\x00-\x08\x0b-\x1f\x7f-\x9f\udc80-\udc9f]"
)
_BIDI_CONTROLS = regex("[\u202a-\u202e\u2066-\u2069]")  # bidirectional formatting characters
_LINE_BREAKS = regex("[\n\v\f\x1c-\x1e\x85\u2028\u2029]|\r(?!\n?$)")
_UNPRINTABLE = regex(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\udc80-\udcff]")
_ESCAPED_IN_JSON = regex(r"[\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def plain(text: str) -> str:
    """Strip colour sequences."""
    return SGR.sub("", text)


def strip_controls(text: str) -> str:
    """Remove control sequences other than colours. The remainder can never form a new sequence."""
    return _BIDI_CONTROLS.sub("", _CONTROL.sub(lambda match: match[1] or "", text))


def last_state(line: str) -> str:
    """The last non-blank state of a line that a progress bar or spinner has redrawn."""
    if "\r" not in line and "\b" not in line:
        return line
    state = next((segment for segment in reversed(line.split("\r")) if plain(strip_controls(segment)).strip()), "")
    kept: list[str] = []
    for char in state:
        if char == "\b":
            del kept[-1:]
        else:
            kept.append(char)
    return "".join(kept)


def terminal_line(line: str) -> str:
    """Sanitize a line for a terminal, and reset its colours so that it cannot hide or colour later output."""
    line = strip_controls(line)
    return line + "\x1b[0m" if SGR.findall(line)[-1:] not in ([], ["\x1b[0m"]) else line


def one_line(text: str) -> str:
    """Escape line breaks, so that program output, a file name or a record cannot forge a line of Headworks."""
    return _LINE_BREAKS.sub(lambda match: repr(match[0])[1:-1], text)


def escape_controls(text: str) -> str:
    """Escape control characters and undecodable bytes in the form `\\x1b`."""
    return _UNPRINTABLE.sub(lambda match: f"\\x{ord(match[0]) & 0xFF:02x}", text)


def json_text(value: object, indent: int | None = None) -> str:
    """Encode as readable JSON that is safe to print to a terminal."""
    return escape_json_controls(json.dumps(value, ensure_ascii=False, indent=indent))


def escape_json_controls(encoded: str) -> str:
    """Escape the control characters that remain in encoded JSON."""
    return _ESCAPED_IN_JSON.sub(lambda match: f"\\u{ord(match[0]):04x}", encoded)
