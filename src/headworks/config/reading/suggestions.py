"""The hint for a word that is not known: "did you mean …", and what is allowed."""

from __future__ import annotations

from collections.abc import Iterable


def did_you_mean(word: str, known: Iterable[str], what: str = "allowed") -> str:
    """A hint for a word that is not known: the nearest known ones, or all of them when they are few."""
    from difflib import get_close_matches  # slow to import, needed only when something is wrong

    names = sorted(set(known))
    folded = {name.lower().replace("-", "_"): name for name in names}
    near = get_close_matches(word.lower().replace("-", "_"), list(folded), n=1, cutoff=0.6)
    guess = f"did you mean `{folded[near[0]]}`?" if near else ""
    listed = f"{what}: {', '.join(names)}" if 0 < len(names) <= 60 else ""
    return "\n".join(part for part in (guess, listed) if part)
