"""Fingerprints of the private values passed to each run, which let `hw bundle` omit output that may hold old secrets.

`hw bundle` redacts the secret history and the current value of every variable. Output may also contain earlier values
of ordinary variables, and secrets that have left the history. Each instance therefore has a `knew` file next to its
`log`, with a line per change: `[5,["9f86d081884c7d65"]]` means that run 5 and later runs received this value. The file
holds only HMACs of the values, under a per-home key.
"""

import hashlib
import hmac
import json
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from headworks.foundation import files

NAME = "knew"
CHANGES_MAX = 200  # older changes are dropped
CHARS_MIN = 4  # `hw bundle` does not search for shorter ones either

Change = tuple[int, list[str]]  # the number of the first run, and its fingerprints


def fingerprints(key: bytes, values: Iterable[str]) -> set[str]:
    """The fingerprints of these values."""
    stripped = {value.strip() for value in values}
    return {
        hmac.new(key, secret.encode(errors="replace"), hashlib.sha256).hexdigest()[:16]
        for secret in stripped
        if len(secret) >= CHARS_MIN
    }


def record(directory: Path, number: int, given: set[str]) -> None:
    """Record the fingerprints for the instance's next run, if they differ from those of the last run."""
    changes = read(directory)
    if sorted(given) != (changes[-1][1] if changes else []):
        changes = [*changes, (number, sorted(given))][-CHANGES_MAX:]
        text = "\n".join(json.dumps(change, separators=(",", ":")) for change in changes)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace(directory / NAME, text.encode(), durable=False)


def read(directory: Path) -> list[Change]:
    """All changes, the oldest first."""
    with suppress(FileNotFoundError):
        with open(f"{directory}/{NAME}") as file:
            lines = file.read().splitlines()
        return [(int(number), list(given)) for number, given in map(json.loads, lines)]
    return []


def given_to(changes: list[Change], number: int) -> set[str]:
    """The fingerprints of the values that a run received.

    Run numbers restart after the loss of a store, so several changes may match. If none does, all fingerprints are
    returned, because the run may have received any of them.
    """
    matches = []
    for (first, given), (after, _) in zip(changes, [*changes[1:], (number + 1, [])], strict=False):
        if first <= number and (after > number or after <= first):
            matches.append(given)
    return {fingerprint for given in matches or [given for _, given in changes] for fingerprint in given}
