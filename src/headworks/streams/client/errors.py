"""Maps the error codes of the Kafka protocol to Headworks errors. Pure.

Both clients use it.
"""

from headworks.errors import Conflict, Denied, Error, NotFound, Refused, Unavailable
from headworks.streams.protocol import error_codes

_RETRIABLE = {  # retriable: a transient failure, or the request belongs to another broker
    -1, 5, 6, 7, 8, 9, 13, 14, 15, 16, 19, 20, 27, 41, 51, 56, 72, 74, 75, 78, 88, error_codes.QUOTA_EXCEEDED,
    error_codes.UNKNOWN_TOPIC_ID, 103,
}  # fmt: skip
_DENIED = {29, 30, 31, 53, 58}
_CONFLICT = {22, 25, 36, 45, 46, 47, 59, 68, 82, 90}
MESSAGES = {
    5: "no replica is available",
    error_codes.OFFSET_OUT_OF_RANGE: "the offset is out of range",
    error_codes.UNKNOWN_TOPIC: "unknown topic or partition",
    error_codes.MESSAGE_TOO_LARGE: "the batch exceeds the topic's size limit",
    error_codes.INVALID_TOPIC: "the topic is read-only or its name is invalid",
    error_codes.UNKNOWN_MEMBER: "the group is in use; stop its members first",
    error_codes.NON_EMPTY_GROUP: "the group is in use; stop its members first",
    error_codes.INVALID_PRODUCER_EPOCH: "fenced by another producer with the same transactional id",
    error_codes.PRODUCER_FENCED: "fenced by another producer with the same transactional id",
    error_codes.INVALID_RECORD: "a record failed the topic's validation",
    error_codes.INVALID_PARTITIONS: "the number of partitions cannot be reduced",
    error_codes.QUOTA_EXCEEDED: "the cluster's quota for changes is exceeded",
}


def check(error: int, action: str, message: str | None = None) -> None:
    """Raise the error that corresponds to a non-zero code. `action` completes "cannot …"."""
    if not error:
        return
    kind: type[Error] = Refused
    for codes, error_class in (
        (_RETRIABLE, Unavailable),
        (_DENIED, Denied),
        (_CONFLICT, Conflict),
        ({3, 69}, NotFound),
    ):
        if error in codes:
            kind = error_class
    reason = message or MESSAGES.get(error, f"Kafka error code {error}")
    if reason.startswith(f"cannot {action.partition(' ')[0]} "):  # avoid repeating the prefix
        reason = reason.partition(": ")[2] or reason
    if error == error_codes.INVALID_TOPIC:
        reason = reason.partition(": ")[2] or reason  # avoid repeating the topic name
    raise kind(f"cannot {action}: {reason}", code=f"kafka_{error}")
