"""Builds "did you mean …" hints for unknown names."""

from collections.abc import Iterable
lazy from difflib import get_close_matches


def did_you_mean(word: str, known: Iterable[str], label: str = "allowed") -> str:
    """Suggest the closest known name, and list all of them unless there are too many."""
    names = sorted(set(known))
    folded = {name.lower().replace("-", "_"): name for name in names}
    near = get_close_matches(word.lower().replace("-", "_"), list(folded), n=1, cutoff=0.6)
    guess = f"did you mean `{folded[near[0]]}`?" if near else ""
    listed = f"{label}: {', '.join(names)}" if 0 < len(names) <= 60 else ""
    return "\n".join(part for part in (guess, listed) if part)
