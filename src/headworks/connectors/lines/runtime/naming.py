"""The keys that a file's name allows. Pure.

A pattern with `{key}` states the key. Otherwise it is the name without its extension and dates, where only the rows
can tell which parts are dates. Read next: `keys.py`.
"""

import fnmatch
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache

from headworks.connectors.lines.declaration import KEY_PLACEHOLDER
from headworks.connectors.lines.runtime.dates import DatePart, date_parts, disjoint
from headworks.connectors.lines.runtime.listing import FILES_MAX, FilePattern, base_name, short_digest
from headworks.errors import Refused
from headworks.native import IS_WINDOWS

KEY_DIGEST_BYTES = 4
DATE_PARTS_MAX = 8  # of a name
_SEPARATORS = "-_. "
_EXTENSION = re.compile(r"\.[A-Za-z]\w*([._-][0-9][0-9._-]*|\.(old|bak|done))?$|(?<=[A-Za-z])\.[0-9]+$")
_GENERATION = re.compile(r"[._-][0-9]{1,3}$")  # as in `tank.1.csv`
_TOKEN = re.compile(rf"{re.escape(KEY_PLACEHOLDER)}|\[!?\]?[^\]]*\]|.", re.DOTALL)
_DATE_UP_TO_0_6 = re.compile(
    r"(?<!\d)((19|20)\d\d[-_.]?[01]\d([-_.]?[0-3]\d([-_.T ]?\d\d){0,3})?|\d\d[-_.]\d\d[-_.]20\d\d)(?!\d)"
)


def key_digest(key: str) -> bytes:
    """Identifies a key in a position."""
    return short_digest(os.fsencode(key))[:KEY_DIGEST_BYTES]


class Naming:
    """For the names of one pattern. The key `is_stated` if that has `{key}`."""

    def __init__(self, pattern: FilePattern) -> None:
        self._template = pattern.name_of(pattern.text)
        self._directory = os.path.basename(os.path.abspath(pattern.root))
        self.is_stated = KEY_PLACEHOLDER in self._template
        self.possible_keys = lru_cache(2 * FILES_MAX)(self._possible_keys)

    def stated_key(self, name: str) -> str:
        """The text in the place of `{key}`. Raises Refused if the pattern can split the name in several ways."""
        keys = self._stated_keys(name)
        if len(keys) > 1:
            raise Refused(
                f"`{KEY_PLACEHOLDER}` can be `{keys[0]}` or `{keys[-1]}`",
                hint="replace the `*` beside it with something narrower, such as `[0-9][0-9]`",
            )
        return keys[0]

    def date_parts(self, name: str) -> list[DatePart]:
        """The parts of a name that may be dates."""
        return date_parts(_EXTENSION.sub("", name))[:DATE_PARTS_MAX]

    def key_without(self, name: str, dates: Iterable[DatePart] = ()) -> str:
        """The name without its extension and these parts, which must not overlap."""
        stem = _EXTENSION.sub("", name)
        for part in sorted(dates, reverse=True):
            before, after = stem[: part.start], stem[part.end :]
            stem = before + (after.lstrip(_SEPARATORS) if before.endswith(tuple(_SEPARATORS)) else after)
        return self._trimmed(stem)

    def key_up_to_0_6(self, name: str) -> str:
        """The key of the releases that judged by the name alone. Their positions do not record it."""
        return self._trimmed(_DATE_UP_TO_0_6.sub("", _EXTENSION.sub("", name)))

    def is_numbered_after(self, name: str, key: str) -> bool:
        """Whether a possible key also lacks a number of the name. `tank-2.csv` may be a generation or a second tank."""
        return key not in self._whole_keys(name)

    def _possible_keys(self, name: str) -> Mapping[bytes, str]:
        """By digest, the keys of all loggers that might give a file this name."""
        keys = self._whole_keys(name)
        unnumbered = [] if self.is_stated else [_GENERATION.sub("", key) for key in keys]
        return {key_digest(key): key for key in (*keys, *unnumbered)}

    def _whole_keys(self, name: str) -> list[str]:
        if self.is_stated:
            return self._stated_keys(name)
        choices: list[Sequence[DatePart]] = [()]
        for part in self.date_parts(name):
            choices += [(*chosen, part) for chosen in choices if not any(map(part.overlaps, chosen))]
        return [self.key_up_to_0_6(name), *(self.key_without(name, chosen) for chosen in choices)]

    def _trimmed(self, stem: str) -> str:
        return "/".join(filter(None, (word.strip(_SEPARATORS) for word in stem.split("/")))) or self._directory

    def _stated_keys(self, name: str) -> list[str]:
        """The shortest and the longest. A wildcard prefers a whole date, so `{key}-*` splits `pump-a-2027-01-05`."""
        dates = "|".join(re.escape(name[part.start : part.end]) for part in disjoint(date_parts(name)))
        wildcards = [f"(?:{dates})", "[^/]*"] if dates else ["[^/]*"]
        stems = _EXTENSION.sub("", self._template), _EXTENSION.sub("", name)  # of a file that has been renamed
        for template, text in ((self._template, name), (self._template, base_name(name)), stems):
            for wildcard in wildcards:
                shortest = _expression(template, "[^/]+?", wildcard).fullmatch(text)
                longest = _expression(template, "[^/]+", f"{wildcard}?" if wildcard.endswith("*") else wildcard)
                if shortest and shortest.groups() and (other := longest.fullmatch(text)):
                    return list(dict.fromkeys([shortest["key"], other["key"]]))
        return [self.key_without(name)]


def _expression(template: str, key: str, wildcard: str) -> re.Pattern[str]:
    special = {KEY_PLACEHOLDER: f"(?P<key>{key})", "*": wildcard}
    parts = (special.get(token) or fnmatch.translate(token).removesuffix(r"\z") for token in _TOKEN.findall(template))
    return re.compile("".join(parts), re.IGNORECASE if IS_WINDOWS else 0)
