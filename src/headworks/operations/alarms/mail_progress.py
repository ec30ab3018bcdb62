"""Remembers which recipients have accepted the mail of an alert task, so that its retries skip them.

They are stored in the unit's reports (docs/contributors/formats/unit-data.md).
"""

import hashlib
import json
import os
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

from headworks.errors import Error
from headworks.notifications.delivery import deliver
from headworks.notifications.mail import Mail
from headworks.notifications.message import Record
from headworks.unit.calls import Endpoint, call

TIMEOUT_S = 5.0  # a duplicate alert is better than a delayed one


class AcceptedAddresses:
    """The recipients that have accepted the mail for a set of records."""

    def __init__(self, records: Iterable[Record]) -> None:
        identities = [_identity(record) for record in records]
        self._alert = hashlib.sha256(json.dumps(identities, sort_keys=True).encode()).hexdigest() if identities else ""
        self._endpoint = Endpoint(patience_s=TIMEOUT_S)

    def read(self) -> frozenset[str]:
        """The addresses that the previous run for these records stored."""
        with suppress(Error, ValueError, KeyError, TypeError):
            if self._alert and self._endpoint.path:
                for entry in reversed(json.loads(call(self._endpoint, "GET", "/v1/self/reports"))["reports"]):
                    if entry["kind"] == "own" and self._alert in str(entry["report"]):
                        return frozenset(json.loads(entry["report"])["accepted_by"])
        return frozenset()

    def note(self, addresses: Collection[str]) -> None:
        """Store the addresses for the next run. Pass none once every recipient has the mail."""
        if self._alert and self._endpoint.path:
            body = json.dumps({"alert": self._alert, "accepted_by": sorted(addresses)}).encode()
            with suppress(Error):
                call(self._endpoint, "POST", "/v1/self/reports", body, id=os.urandom(12).hex())


def _identity(record: Record) -> object:
    """The part of a record that is stable across retries. Other units' output is re-read for each run, and the event of
    a run that has just ended is completed later.
    """
    if "offset" in record:
        return [record.get(name) for name in ("topic", "partition", "offset")]
    event = record.get("value")
    if isinstance(event, dict) and isinstance(data := event.get("data"), dict) and "run" in data:
        return [event.get("kind"), data["run"]]
    return {key: value for key, value in record.items() if key != "output"}


def send_mail(mail: Mail, records: Sequence[Record], timeout_s: float) -> list[str]:
    """Deliver the mail to the recipients that no earlier run for these records reached, and return them."""
    with progress_for(records) as reached:
        return send_to_rest(mail, reached, timeout_s)


def send_to_rest(mail: Mail, reached: set[str], timeout_s: float, subject: str = "alert") -> list[str]:
    """Deliver the mail to the recipients that are not in `reached`, add those that accept it, and return them."""
    mail.leave_out(reached)
    recipients = list(mail.pending)
    try:
        if recipients:
            deliver(mail.send, timeout_s, subject)
    finally:
        reached |= mail.accepted_by
    return recipients


@contextmanager
def progress_for(records: Sequence[Record]) -> Iterator[set[str]]:
    """Yield the recipients that earlier runs for these records have reached. If the block fails, store the set."""
    acceptance = AcceptedAddresses(records)
    earlier = acceptance.read()
    reached = set(earlier)
    try:
        yield reached
    except Error:
        if reached:
            acceptance.note(reached)
        raise
    if earlier:
        acceptance.note(())  # a further run for these records is a manual one, and reaches everyone
