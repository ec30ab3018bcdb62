"""Translates librdkafka errors into Headworks errors.

Protocol error codes mean the same as in the built-in client; librdkafka adds negative ones. `Reports` collects the
connection errors that librdkafka reports out of band.
"""

import re
from typing import NamedTuple

from confluent_kafka import KafkaError

from headworks.errors import Conflict, Denied, Error, NotFound, Refused, Unavailable
from headworks.streams.client import errors
from headworks.streams.protocol import error_codes

_RETRIABLE = {
    KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN, KafkaError._TIMED_OUT, KafkaError._MSG_TIMED_OUT,
    KafkaError._TIMED_OUT_QUEUE, KafkaError._RESOLVE, KafkaError._RETRY, KafkaError._IN_PROGRESS,
    KafkaError._WAIT_COORD, KafkaError._WAIT_CACHE, KafkaError._NOENT, KafkaError._PURGE_QUEUE,
    KafkaError._PURGE_INFLIGHT,
}  # fmt: skip
_KINDS: list[tuple[set[int], type[Error]]] = [
    (_RETRIABLE, Unavailable),
    ({KafkaError._UNKNOWN_TOPIC, KafkaError._UNKNOWN_PARTITION}, NotFound),
    ({KafkaError._AUTHENTICATION}, Denied),
]
_CONNECTION = {
    KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN, KafkaError._TIMED_OUT, KafkaError._MSG_TIMED_OUT,
    KafkaError._RESOLVE,
}  # fmt: skip
_MISSING_ACL = "the Kafka user lacks an ACL permission for the {0}"
_PERMISSIONS = {
    error_codes.TOPIC_AUTHORIZATION_FAILED: _MISSING_ACL.format("topic"),
    error_codes.GROUP_AUTHORIZATION_FAILED: _MISSING_ACL.format("group"),
    error_codes.CLUSTER_AUTHORIZATION_FAILED: _MISSING_ACL.format("cluster"),
    error_codes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: _MISSING_ACL.format("transactional id"),
}
_GROUP_ACL_ERRORS = (error_codes.GROUP_AUTHORIZATION_FAILED, error_codes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
_TRANSIENT = ("Local: ", "Disconnected")  # transient: a broker went down during authentication
_DISCONNECT_CAUSES = {  # librdkafka's log lines for an immediate disconnect, with the likely cause
    re.compile(r"^(?!\w*ssl://).*Disconnected.* in state APIVERSION_QUERY"): "may require TLS ({0.tls}) or be down",
    re.compile(r"^(?!sasl).*Disconnected.*after \d{1,3}ms in state UP"): "may require a password ({0.sasl})",
}
_NODE = re.compile(r"^(?:\w+://)?(?P<node>[^/ ]+)/\S+: (?P<text>.*?)(?: \(after .*\))?$", re.S)


class SettingNames(NamedTuple):
    """Wording for hints: where users configure a connection, and how they enable TLS and SASL there."""

    place: str
    tls: str
    sasl: str


IN_ENGINES = SettingNames("`engines: {streams: …}`", "`tls: true`", "`sasl: …`")
IN_ADDRESS = SettingNames(
    "the `kafka://` address",
    "`security.protocol=SSL` or `SASL_SSL` in the address",
    "`security.protocol=SASL_SSL` and `sasl.…` in the address",
)


def translate_error(error: KafkaError, action: str, away: str = "") -> Error:
    """Translate an error. `action` completes "cannot …", and `away` is the last connection error, if any."""
    code = error.code()
    if code >= 0 or code == -1:
        try:
            errors.check(code, action, _broker_message(error))
        except Error as translated:
            if code in _GROUP_ACL_ERRORS:
                translated.hint = "on a Headworks broker, add it to the user's `groups:` under `broker.users`"
            return translated
    if away and code in _CONNECTION:
        return Unavailable(away, code="broker_away")
    if code == KafkaError._FENCED:
        return Conflict(f"cannot {action}: fenced by another producer with the same transactional id", code="kafka_90")
    kind = next((kind for codes, kind in _KINDS if code in codes), Refused)
    return kind(f"cannot {action}: {sentence(error.str())}", code=f"librdkafka{code}")


def _broker_message(error: KafkaError) -> str | None:
    """The broker's own message, such as a managed cluster's limits, or None if `MESSAGES` has a better one."""
    if error.code() in errors.MESSAGES:
        return None
    return _PERMISSIONS.get(error.code()) or sentence(error.str().rpartition("Broker: ")[2])


def sentence(text: str) -> str:
    """Turn a librdkafka message into a clause, without its `Local:` or `Broker:` prefix."""
    text = text.removeprefix("Local: ").removeprefix("Broker: ").removesuffix(".")
    return text[:1].lower() + text[1:] if text[1:2].islower() else text


class Reports:
    """Collects librdkafka's `error_cb` errors and its log, keeping them out of the output of `hw` and units.

    `is_down` means that all brokers have gone down since the last success. Fatal errors are raised by the next call.
    """

    def __init__(self) -> None:
        self.is_down = False
        self.names = IN_ENGINES
        self._last: KafkaError | None = None
        self._hung_up = ""  # the broker that disconnected, and the likely cause

    def __call__(self, error: KafkaError) -> None:
        if error.code() == KafkaError._ALL_BROKERS_DOWN:
            self.is_down = True
        else:
            self._last = error

    def log(self, *words: object) -> None:
        """Act as a `logging.Logger`, because librdkafka reports disconnects only in its log."""
        _, __, text = str(words[-1]).partition("]: ")
        match, reason = (
            _NODE.match(text),
            next((cause for pattern, cause in _DISCONNECT_CAUSES.items() if pattern.match(text)), ""),
        )
        if match is not None and reason:
            self._hung_up = f"{match['node']}: it closed the connection and {reason.format(self.names)}"

    def clear(self) -> None:
        """Forget all errors after a successful request."""
        self.is_down, self._last, self._hung_up = False, None, ""

    @property
    def away(self) -> str:
        """Why the brokers are unreachable, or an empty string if no cause is known."""
        if self._last is None:
            return self._hung_up and f"cannot reach the broker at {self._hung_up}"
        match = _NODE.match(self._last.str())
        if match is None:
            return f"cannot reach the broker: {sentence(self._last.str())}"
        reason = match["text"].rpartition(" failed: ")[2]
        return f"cannot reach the broker at {match['node']}: {sentence(reason)}"

    def check(self) -> None:
        """Raise `Denied` if authentication or certificate verification failed, since retrying would not help."""
        if self._last is None:
            return
        code, text = self._last.code(), self._last.str()
        is_denied = code == KafkaError._AUTHENTICATION and not any(word in text for word in _TRANSIENT)
        if is_denied or (code == KafkaError._SSL and "verif" in text):
            hint = f"check the user, password and CA certificate in {self.names.place}"
            raise Denied(self.away, hint=hint, code="broker_denied")
