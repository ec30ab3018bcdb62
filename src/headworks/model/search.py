"""The syntax and matching of every search: devices, signals, values, alerts, silences, units, logs and events. Pure.

A list describes each entry with `searchable`, and a `Search` matches those lines. Letter case and accents are ignored.

    pump m3/h           both words occur, anywhere
    "is stale"          the phrase occurs
    district=Old town   the label has exactly this value
    line!=2, !line      the label has another value, or is missing

A silence must not select by parts of names, so `alarms/silence_terms.py` resolves the same terms to whole ones.
"""

import re
import unicodedata
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import compress, pairwise
from typing import NamedTuple

from headworks.errors import Refused
from headworks.foundation.regexes import regex

SEARCH_CHARS_MAX = 200
_EDGE = "\v"  # surrounds each label in a line
_ACCENTS = regex("[\u0300-\u036f]")
_STROKED = {"ø": "o", "ł": "l", "đ": "d", "ı": "i"}
_TOKEN = regex(r'(?:"[^"]*"|\S)+')
_LABEL = regex(r"([^\s!=,()]+)(!?)==?(.+)|!([^\s!=,()]+)", re.DOTALL)
_OPERATOR = regex(r" *(!?==?) *")


def fold(text: str) -> str:
    """The form in which texts are compared: `Kühler m³` becomes `kuhler m3`."""
    if text.isascii():
        return text.lower()
    folded = _ACCENTS.sub("", unicodedata.normalize("NFKD", text).casefold())
    for letter, plain in _STROKED.items():
        folded = folded.replace(letter, plain)
    return folded


def searchable(texts: Iterable[str], labels: Mapping[str, str] | None = None) -> str:
    """The line of an entry. Further folded texts may be prepended to it, with a tab."""
    line = "\t".join(texts)
    if labels:
        joined = "".join([f"\t{name}{value}" for name, value in labels.items()])  # finds `line2`
        line += joined + "".join([f"{_EDGE}{name}={value}" for name, value in labels.items()]) + _EDGE
    return fold(line)


class LabelTerm(NamedTuple):
    """`name=value`, `name!=value`, or without `words`, `!name`.

    A value may contain spaces, so only the known values show how many of the `words` belong to it.
    """

    name: str
    words: tuple[str, ...]
    is_excluded: bool

    @property
    def values(self) -> list[str]:
        """The possible values, shortest first."""
        return [" ".join(self.words[:count]) for count in range(1, len(self.words) + 1)]


def parse_terms(text: str) -> tuple[list[str], list[LabelTerm]]:
    """The words before the first label, and the labels with the words that follow each."""
    words, labels = list[str](), list[LabelTerm]()
    for token in _TOKEN.findall(_OPERATOR.sub(r"\1", text)):
        word = token.replace('"', "")
        if not token.startswith('"') and (match := _LABEL.fullmatch(word)):
            name, negation, value, absent = match.groups()
            labels.append(LabelTerm(absent, (), True) if absent else LabelTerm(name, (value,), bool(negation)))
        elif not word:
            continue
        elif labels and labels[-1].words:
            labels[-1] = labels[-1]._replace(words=(*labels[-1].words, word))
        else:
            words.append(word)
    return words, labels


class Search:
    """Parsed terms, all of which must match. It is false if there are none. Raises Refused."""

    def __init__(self, text: str) -> None:
        if len(text) > SEARCH_CHARS_MAX:
            raise Refused(f"cannot search for more than {SEARCH_CHARS_MAX} characters")
        words, labels = parse_terms(fold(text))
        self._tests = [_label_test(label) for label in labels]
        self._tests += [_spaced_label_test(name, value) for name, value in pairwise(words)]
        for label in labels:
            if not label.is_excluded or "".join(label.words[:1]).isdecimal():  # otherwise they continue the value
                words += label.words[1:]
        parts = {part for word in words for part in word.split("*") if part}
        self.words = sorted(parts, key=len, reverse=True)

    def __bool__(self) -> bool:
        return bool(self.words or self._tests)

    def matches(self, line: str) -> bool:
        """Whether a line from `searchable` matches."""
        return all(word in line for word in self.words) and all(test(line) for test in self._tests)

    def finds(self, *texts: str) -> bool:
        """Whether an entry without labels matches."""
        return not self or self.matches(searchable(texts))

    def mentions(self, *texts: str) -> bool:
        """Whether a word occurs in these texts. If none does, a list need not compute them for its entries."""
        line = searchable(texts)
        return any(word in line for word in self.words)

    def select(self, lines: Sequence[str]) -> Sequence[int]:
        """The indexes of the matching lines. Several times faster than `matches` for each."""
        indexes: Sequence[int] = range(len(lines))
        terms: list[str | Callable[[str], bool]] = [*self.words, *self._tests]
        for term in terms:
            fits = [term in line for line in lines] if isinstance(term, str) else [term(line) for line in lines]
            indexes = list(compress(indexes, fits))
            lines = list(compress(lines, fits))
        return indexes


def _label_test(label: LabelTerm) -> Callable[[str], bool]:
    prefix = f"{_EDGE}{label.name}="
    if not label.words:
        return lambda line: prefix not in line
    spellings = [f"{prefix}{value}{_EDGE}" for value in label.values]
    text = f"{label.name}={label.words[0]}"  # may also be part of a name, as in `ns=2;s=Belt`

    def has_label(line: str) -> bool:
        return text in line and any(spelling in line for spelling in spellings)

    if label.is_excluded:
        return lambda line: not has_label(line)
    return lambda line: has_label(line) or (text in line and prefix not in line)


def _spaced_label_test(name: str, value: str) -> Callable[[str], bool]:
    """Pages display a label as `line 2`, which must not find `pump-2` on line 1."""
    prefix = f"{_EDGE}{name}="
    label, phrase = prefix + value, f"{name} {value}"
    return lambda line: prefix not in line or label in line or phrase in line
