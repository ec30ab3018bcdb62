"""The failed orders of `tls: auto`: how long they delay the next one, and what the operator can do.

They are saved, so that a restart resets neither the backoff nor the delay that an authority has requested.
"""

import time
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.model.supervision.proxy import Acme
from headworks.system.proxy.acme_order import UNREACHABLE, VALIDATION

RETRY_S, RETRY_FACTOR, RETRY_S_MAX = 60.0, 3, 3600.0
_HINTS = {
    VALIDATION: "make {name} resolve to this platform, and open its HTTP port",
    UNREACHABLE: "check `acme.directory`; a proxy needs `outbound.proxy`, and a private CA `acme.ca` or `outbound.ca`",
    "rateLimited": "wait for the authority's rate limit to end, and use its staging directory for experiments",
    "serverInternal": "wait for the authority to recover",
    "caa": "allow the authority in the CAA records of {name}",
    "rejectedIdentifier": "use a name that the authority issues certificates for",
    "externalAccountRequired": "set `acme.eab_key_id` and `acme.eab_hmac_key` to the credentials from the authority",
    "unauthorized": "check the account with the authority, and any `acme.eab_key_id` and `acme.eab_hmac_key`",
    "invalidContact": "correct `acme.email`",
    "unsupportedContact": "correct `acme.email`",
    "invalidProfile": "correct `acme.profile`",
}


class FailedOrder(msgspec.Struct, frozen=True):
    """The last of `count` consecutive failures. `problem` and `retry_after_s` are those of its `Reply`."""

    acme: Acme
    count: int
    at: float
    reason: str
    problem: str = ""
    retry_after_s: float = 0.0

    @property
    def delay_s(self) -> float:
        """From the failure to the next order."""
        backoff_s = min(RETRY_S_MAX, RETRY_S * RETRY_FACTOR ** min(self.count - 1, 10))
        return max(backoff_s, self.retry_after_s)

    @property
    def is_delaying(self) -> bool:
        """Whether automatic orders must wait."""
        return self.at <= time.time() < self.at + self.delay_s

    def requested_wait_s(self, acme: Acme) -> float:
        """The rest of the authority's `Retry-After`. Only a change of authority ends it early."""
        if acme.directory != self.acme.directory or time.time() < self.at:
            return 0.0
        return max(0.0, self.at + self.retry_after_s - time.time())

    def hint(self, name: str) -> str:
        """The fix for this kind of problem."""
        return _HINTS.get(self.problem, "check the service's `acme` settings").format(name=name)


class FailureFile:
    """The failures by host name. Its methods block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._unsaved: dict[str, FailedOrder] | None = None  # while the disk is full

    def load(self) -> dict[str, FailedOrder]:
        """A missing or corrupt file has no failures."""
        if self._unsaved is not None:
            return dict(self._unsaved)
        return read_json(self._path, dict[str, FailedOrder], ignores=OSError) or {}

    def save(self, failures: dict[str, FailedOrder]) -> None:
        """Keep them in memory if they cannot be written."""
        self._unsaved = failures
        with suppress(OSError):
            files.replace(self._path, msgspec.json.encode(failures), durable=True)
            self._unsaved = None
