"""The syntax of label selectors, which units and devices share. Pure."""

import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from headworks.errors import Refused

SELECTORS_MAX, SELECTOR_CHARS_MAX = 20, 210  # in one selection of devices
_LABEL = re.compile(r"(!?)\s*([^\s!=,()]+)\s*(?:(!?)==?\s*(.*))?", re.DOTALL)
_NEXT_SELECTOR = re.compile(r",\s*!?[^\s!=,()]+\s*!?=")


class WantedLabel(NamedTuple):
    """A label that units must have, or must not have."""

    name: str
    value: str | None  # None: any
    excluded: bool

    def fits(self, labels: Mapping[str, str]) -> bool:
        """Whether a unit with these labels is selected."""
        is_match = self.name in labels if self.value is None else labels.get(self.name) == self.value
        return is_match != self.excluded


@lru_cache
def read_label(text: str) -> WantedLabel:
    """Parse `name=value`, `name!=value`, `name` or `!name`.

    As in Kubernetes, `==` equals `=`, and spaces around operators are ignored. Anything else raises Refused, because a
    malformed selector with `!=` would match every unit.
    """
    match = _LABEL.fullmatch(text.strip())
    several = match is not None and match[4] and _NEXT_SELECTOR.search(match[4])
    if match is None or several or (match[1] and match[4] is not None):
        hint = "use `-l team=data`, `-l team!=data`, `-l team` or `-l '!team'`; repeat `-l` for each label"
        raise Refused(f"cannot select units by `{text}`: invalid label selector", hint=hint)
    return WantedLabel(match[2], match[4], bool(match[1] or match[3]))


def fits_labels(selectors: Sequence[str], labels: Mapping[str, str]) -> bool:
    """Whether all selectors match the labels of a unit or a device."""
    return all(read_label(text).fits(labels) for text in selectors)


def device_selectors(texts: Sequence[str]) -> tuple[str, ...]:
    """Validate selectors for devices. Raises Refused."""
    if len(texts) > SELECTORS_MAX or any(len(text) > SELECTOR_CHARS_MAX for text in texts):
        hint = f"use at most {SELECTORS_MAX} of up to {SELECTOR_CHARS_MAX} characters"
        raise Refused("cannot select devices by so many or so long labels", hint=hint)
    for text in texts:
        try:
            is_valid = read_label(text).value != "" and text.isprintable()  # an empty cell is no label
        except Refused:
            is_valid = False
        if not is_valid:
            hint = "write `line=2`, `line!=2`, `line` or `!line`, and a separate selector for each label"
            raise Refused(f"cannot select devices by the invalid label selector {text!r}", hint=hint)
    return tuple(text.strip() for text in texts)
