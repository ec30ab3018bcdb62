"""Rates the rows of an export by its quality column."""

from collections.abc import Iterable, Sequence

import pyarrow as pa

from headworks.errors import Refused
from headworks.model.signals.device_values import example
from headworks.model.signals.validity import Quality, is_outage_marker, is_quality_code, quality_named, quality_text

CODES_MAX = 5  # in a message


def means_good(text: str) -> bool:
    """Whether `--only COLUMN=TEXT` selects by quality."""
    return text.lower().startswith("good")


class QualityColumn:
    """`good` has the only valid qualities, if they are declared. An empty cell is no rating, and so is valid."""

    def __init__(self, name: str, good: Sequence[str]) -> None:
        self.name, self._good = name, set(map(quality_text, good))
        self._seen = set[str]()  # a few of the codes and unknown words, or with `good`, of the other qualities
        self._has_good = self._has_known_good = False

    def rate(self, texts: pa.Array) -> pa.Array:
        """The `Quality` of each cell."""
        encoded = texts.dictionary_encode()
        return pa.array(map(self._quality, encoded.dictionary.to_pylist()), pa.string()).take(encoded.indices)

    def _quality(self, text: str) -> Quality:
        if not text:
            return "good"
        if quality_text(text) in self._good:
            self._has_good = True
            return "uncertain" if quality_named(text) == "uncertain" and not is_quality_code(text) else "good"
        self._has_known_good |= means_good(text)
        if len(self._seen) <= CODES_MAX and (self._good or not (_is_known(text) or quality_named(text) == "bad")):
            self._seen.add(text)
        return "bad" if self._good or is_outage_marker(text) else quality_named(text)

    def check(self) -> None:
        """Refuse a misspelt quality, which would make every row invalid. A file may well have only known bad ones."""
        unknown = sorted(text for text in self._seen if quality_named(text) != "bad")
        if self._good and unknown and not self._has_good:
            hint = f"{example(self.name)} has {_listed(list(map(example, unknown)))}; upper and lower case differ"
            raise Refused("no reading matches the good qualities", hint=hint)

    @property
    def warning(self) -> str:
        """Empty unless codes may have been misjudged."""
        if self._good or len(self._seen) + self._has_known_good < 2:
            return ""
        codes = _listed(sorted(self._seen))
        counted = "uncertain" if all(map(is_quality_code, self._seen)) else "good"
        return f"the codes in {example(self.name)} ({codes}) all count as {counted}; name the good ones with --good"


class UndeclaredQualities:
    """Finds the columns that have only qualities, some of them bad, in a file without a quality column."""

    def __init__(self, names: Iterable[str]) -> None:
        self._has_bad = dict.fromkeys(names, False)  # of the columns that have had nothing else so far

    def observe(self, cells: pa.Table) -> None:
        """Inspect some rows."""
        for name in list(self._has_bad):
            if cells[name].type != pa.string() or not _are_ratings(cells[name][:1].to_pylist()):
                del self._has_bad[name]
            elif _are_ratings(texts := cells[name].unique().to_pylist()):
                self._has_bad[name] |= any(quality_named(text) == "bad" for text in texts)
            else:
                del self._has_bad[name]

    @property
    def warning(self) -> str:
        """Empty if there is none."""
        if not (names := [example(name) for name, has_bad in self._has_bad.items() if has_bad]):
            return ""
        return f"rows with a bad quality in {_listed(names)} count as good; name the column with --quality-column"


def _are_ratings(texts: Iterable[str | None]) -> bool:
    words = filter(None, (text and text.strip() for text in texts))
    return all(means_good(word) or word.lower() == "ok" or _is_doubting_word(word) for word in words)


def _listed(texts: Sequence[str]) -> str:
    return ", ".join(texts[:CODES_MAX]) + (" and more" if texts[CODES_MAX:] else "")


def _is_known(text: str) -> bool:
    return means_good(text) or _is_doubting_word(text) or is_outage_marker(text)


def _is_doubting_word(text: str) -> bool:
    return quality_named(text) != "good" and not is_quality_code(text) and text.lower() != "false"
