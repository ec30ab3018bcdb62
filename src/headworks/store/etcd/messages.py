"""The JSON requests and responses of etcd's gateway, with etcd's field names.

etcd encodes 64-bit integers as strings and bytes as base64, and omits default values. Next: `keys.py`, which converts
the store's types to these messages.
"""

import msgspec
from msgspec import Struct

from headworks.errors import Denied, Error, Refused, Unavailable
from headworks.store.errors import Compacted, InvalidTxn, LeaseNotFound, NotSent, QuotaExceeded, TooLarge, Unknown


class EtcdRequest(Struct, omit_defaults=True):
    """The base class of all requests."""


class Header(Struct, frozen=True):
    """`revision` is the latest revision at the time the request was executed."""

    cluster_id: int = 0
    member_id: int = 0
    revision: int = 0
    raft_term: int = 0


class EtcdResponse(Struct):
    header: Header = Header()


class KeyValue(Struct):
    key: bytes = b""
    value: bytes = b""
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    lease: int = 0


class Range(EtcdRequest):
    key: bytes
    range_end: bytes = b""
    limit: int = 0
    revision: int = 0
    keys_only: bool = False


class RangeResponse(EtcdResponse):
    kvs: list[KeyValue] = []
    more: bool = False


class PutRequest(EtcdRequest):
    key: bytes
    value: bytes
    lease: int = 0


class Condition(EtcdRequest):
    """Tests the field selected by `target` (CREATE, MOD or LEASE) for equality. A missing key has all zeros."""

    key: bytes
    target: str
    create_revision: int = 0
    mod_revision: int = 0
    lease: int = 0


class Operation(EtcdRequest):
    """Exactly one field is set."""

    request_range: Range | None = None
    request_put: PutRequest | None = None
    request_delete_range: Range | None = None


class TxnRequest(EtcdRequest):
    compare: list[Condition] = []
    success: list[Operation] = []
    failure: list[Operation] = []


class DeleteResponse(Struct):
    deleted: int = 0


class OperationResponse(Struct):
    response_range: RangeResponse | None = None
    response_delete_range: DeleteResponse | None = None


class TxnResponse(EtcdResponse):
    succeeded: bool = False
    responses: list[OperationResponse] = []


class LeaseRequest(EtcdRequest):
    """`TTL` applies to a grant. `keys` requests the attached keys."""

    ID: int = 0
    TTL: int = 0
    keys: bool = False


class LeaseResponse(EtcdResponse):
    """etcd reports a missing lease by omitting the TTL, not as an error."""

    ID: int = 0
    TTL: int = 0
    keys: list[bytes] = []


class KeepAliveResponse(Struct):
    result: LeaseResponse


class Nothing(EtcdRequest):
    pass


class StatusResponse(EtcdResponse):
    """`raftIndex` counts the entries of the cluster's log."""

    version: str = ""
    dbSize: int = 0
    dbSizeQuota: int = 0
    raftIndex: int = 0


class Compaction(EtcdRequest):
    revision: int


class Login(EtcdRequest):
    name: str
    password: str


class LoginResponse(EtcdResponse):
    token: str = ""


class WatchCreation(EtcdRequest):
    """`prev_kv` includes the previous entries. `fragment` splits messages that exceed gRPC's size limit."""

    key: bytes
    range_end: bytes
    start_revision: int
    prev_kv: bool = False
    fragment: bool = False


class WatchRequest(EtcdRequest):
    create_request: WatchCreation


class Change(Struct):
    kv: KeyValue
    prev_kv: KeyValue | None = None
    type: str = "PUT"


class Changes(EtcdResponse):
    """`fragment`: the next message continues this one."""

    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    cancel_reason: str = ""
    fragment: bool = False
    events: list[Change] = []


class Fault(Struct):
    """An error response. A stream nests it in `error`, with the code in `grpc_code` before etcd 3.6."""

    message: str = ""
    code: int = 2
    grpc_code: int = 0
    error: Fault | str | None = None

    def __post_init__(self) -> None:
        self.code = self.grpc_code or self.code


class WatchResponse(Struct):
    result: Changes | None = None
    error: Fault | None = None


class LoginNeeded(Denied):
    """The authentication token is missing or no longer valid. The request had no effect."""


class NoAccounts(Refused):
    """etcd has authentication disabled."""


def error_of(status: int, body: bytes) -> Error:
    """Translate an error response. All errors but `Unknown` and `QuotaExceeded` mean that nothing was written."""
    try:
        fault = msgspec.json.decode(body, type=Fault)
    except msgspec.MsgspecError:
        return _error_of_text(status, body.decode(errors="replace").strip()[:200])
    fault = fault.error if isinstance(fault.error, Fault) else fault
    message = fault.message.removeprefix("etcdserver: ")
    match fault.code:
        case 3 if "too large" in message or "too many" in message:
            return TooLarge(
                f"cannot write a transaction of this size to etcd: {message}",
                hint="raise the request limits in the etcd configuration",
            )
        case 3 if "password" in message:
            return Denied(f"cannot log in to etcd: {message}", hint="check the user and password in the store address")
        case 3 if "user name" in message or "auth store" in message:
            return LoginNeeded(f"cannot use etcd: {message}", hint="add a user and password to the store address")
        case 3:
            return InvalidTxn(f"cannot send the request to etcd: {message}")
        case 5:
            return LeaseNotFound(
                "cannot find the lease", hint="request a new lease; this one has expired or was revoked"
            )
        case 16:
            return LoginNeeded(f"cannot use etcd: {message}", hint="add a user and password to the store address")
        case 7:
            return Denied(
                f"cannot use etcd: {message}",
                hint="check that the user has read and write access to the store's prefix",
            )
        case 8 if "space" in message:
            hint = "compact and defragment it, then run: etcdctl alarm disarm"
            return QuotaExceeded("cannot write: the etcd database is full", hint=hint)
        case 8:
            return NotSent(f"cannot write to etcd: {message}")
        case 11 if "compacted" in message:
            return Compacted(f"cannot read that revision: {message}")
        case 9 if "authentication is not enabled" in message:
            return NoAccounts(f"cannot log in to etcd: {message}")
        case 9 | 11:
            return Refused(f"cannot use etcd: {message}")
    return Unknown(f"cannot determine the outcome of an etcd request: {message}")


def _error_of_text(status: int, text: str) -> Error:
    """Translate a non-JSON error from the gateway's HTTP server or from a proxy."""
    if "CommonName" in text:
        hint = "use a certificate without a common name, or log in with only a user and password"
        return Denied("cannot use a certificate with a common name: etcd has authentication enabled", hint=hint)
    if status == 404:
        hint = "start etcd with --enable-grpc-gateway=true, or set `enable-grpc-gateway: true` in its --config-file"
        return Refused("cannot use etcd: its JSON gateway is disabled", hint=hint)
    if status >= 500:
        return Unknown(f"cannot determine the outcome of an etcd request: {text}")
    return Unavailable(f"cannot use etcd: HTTP status {status} ({text})")
