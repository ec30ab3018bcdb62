"""Kafka error codes, and the mapping from Headworks errors to them. Pure."""

from headworks.errors import Corrupt, Error, Unavailable

NONE = 0
UNKNOWN = -1
OFFSET_OUT_OF_RANGE = 1
CORRUPT_MESSAGE = 2
UNKNOWN_TOPIC = 3
MESSAGE_TOO_LARGE = 10
METADATA_TOO_LARGE = 12
INVALID_TOPIC = 17
INVALID_ACKS = 21
ILLEGAL_GENERATION = 22
INCONSISTENT_PROTOCOL = 23
INVALID_GROUP = 24
UNKNOWN_MEMBER = 25
INVALID_SESSION_TIMEOUT = 26
REBALANCE_IN_PROGRESS = 27
TOPIC_AUTHORIZATION_FAILED = 29
GROUP_AUTHORIZATION_FAILED = 30
CLUSTER_AUTHORIZATION_FAILED = 31
INVALID_TIMESTAMP = 32
UNSUPPORTED_SASL_MECHANISM = 33
ILLEGAL_SASL_STATE = 34
UNSUPPORTED_VERSION = 35
TOPIC_EXISTS = 36
INVALID_PARTITIONS = 37
INVALID_REPLICATION = 38
INVALID_ASSIGNMENT = 39
INVALID_CONFIG = 40
INVALID_REQUEST = 42
POLICY_VIOLATION = 44
OUT_OF_ORDER_SEQUENCE = 45
INVALID_PRODUCER_EPOCH = 47
INVALID_TXN_STATE = 48
INVALID_PRODUCER_ID_MAPPING = 49
INVALID_TRANSACTION_TIMEOUT = 50
CONCURRENT_TRANSACTIONS = 51
COORDINATOR_FENCED = 52
TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53
SECURITY_DISABLED = 54
NOT_ATTEMPTED = 55
STORAGE = 56
LOG_DIR_NOT_FOUND = 57
SASL_AUTHENTICATION_FAILED = 58
DELEGATION_TOKENS_DISABLED = 61
NON_EMPTY_GROUP = 68
GROUP_NOT_FOUND = 69
SESSION_NOT_FOUND = 70
FENCED_LEADER_EPOCH = 74
UNKNOWN_LEADER_EPOCH = 75
UNSUPPORTED_COMPRESSION = 76
MEMBER_ID_REQUIRED = 79
GROUP_FULL = 81
FENCED_INSTANCE = 82
ELECTION_NOT_NEEDED = 84
NO_REASSIGNMENT_IN_PROGRESS = 85
GROUP_SUBSCRIBED = 86
INVALID_RECORD = 87
UNSTABLE_OFFSETS = 88
QUOTA_EXCEEDED = 89
PRODUCER_FENCED = 90
RESOURCE_NOT_FOUND = 91
UNKNOWN_TOPIC_ID = 100
TRANSACTION_NOT_FOUND = 105
MISMATCHED_ENDPOINT = 114

_BY_CODE = {
    "unknown_topic": UNKNOWN_TOPIC,
    "unknown_topic_id": UNKNOWN_TOPIC_ID,
    "not_shared": TOPIC_AUTHORIZATION_FAILED,
    "topic_exists": TOPIC_EXISTS,
    "invalid_topic": INVALID_TOPIC,
    "invalid_partitions": INVALID_PARTITIONS,
    "invalid_config": INVALID_CONFIG,
    "offset_out_of_range": OFFSET_OUT_OF_RANGE,
    "corrupt_message": CORRUPT_MESSAGE,
    "message_too_large": MESSAGE_TOO_LARGE,
    "invalid_record": INVALID_RECORD,
    "invalid_timestamp": INVALID_TIMESTAMP,
    "out_of_order_sequence": OUT_OF_ORDER_SEQUENCE,
    "invalid_producer_epoch": INVALID_PRODUCER_EPOCH,
    "invalid_txn_state": INVALID_TXN_STATE,
    "coordinator_fenced": COORDINATOR_FENCED,
    "unsupported_compression": UNSUPPORTED_COMPRESSION,
    "invalid_assignment": INVALID_ASSIGNMENT,
    "invalid_replication": INVALID_REPLICATION,
    "damaged_topic": INVALID_TOPIC,  # not retriable, so clients fail instead of waiting
    "read_only": INVALID_TOPIC,  # Kafka's error for writes to internal topics
    "malformed": INVALID_REQUEST,
    "disk": STORAGE,
}


def code_of(error: Error) -> int:
    """The Kafka error code for `error`."""
    if error.code in _BY_CODE:
        return _BY_CODE[error.code]
    return STORAGE if isinstance(error, (Unavailable, Corrupt)) else UNKNOWN


def code_for_reader(error: Error) -> int:
    """Like `code_of`, but corruption gets its own code, so that readers report it instead of retrying."""
    return CORRUPT_MESSAGE if isinstance(error, Corrupt) else code_of(error)
