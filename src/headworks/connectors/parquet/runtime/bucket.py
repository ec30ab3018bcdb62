"""The objects under a prefix of an S3 bucket. The only module that uses obstore.

Unless the address has `credentials=aws`, an explicit provider disables the library's chain of environment
variables, web identity and instance metadata.
"""

import html
import re
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import S3Store

from headworks.connectors.parquet.s3 import LOCATION
from headworks.errors import Conflict, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.foundation.outbound import Outbound
from headworks.model.stage.specs import Address
from headworks.stage.tls import current_outbound

TIMEOUT = "60s"
TRANSFER_TIMEOUT = "15m"  # for a data file
ATTEMPTS_MAX = 4
BACKOFF_S, BACKOFF_S_MAX = 0.25, 2.0
MESSAGE_CHARS_MAX = 300
_THROTTLED = re.compile(r"<Code>SlowDown</Code>|status code: (429|503)")
_NEEDS_CHECKSUM = re.compile(r"<Message>[^<]*(Content-MD5|x-amz-checksum)")


class Bucket:
    """Names are relative to the prefix. A request is repeated only if the store has declined it, because a write
    that failed otherwise may have been applied.
    """

    def __init__(self, address: Address) -> None:
        self.shown, self._address = address.shown, address
        self._stores: dict[str, S3Store] = {}  # by timeout
        self._outbound = Outbound()  # of the stores
        self._sends_checksums = False  # Object Lock requires them, but not every store accepts them
        self._strips_quotes = False  # Ceph compares If-Match with the unquoted ETag

    def names(self, directory: str | None = None) -> list[str]:
        """List objects recursively."""
        return list(self.objects(directory))

    def objects(self, directory: str | None = None) -> dict[str, tuple[int, int]]:
        """The size and the modification time in nanoseconds of each object."""
        return self._request(
            f"list {directory or 'the objects'}",
            lambda store: {
                entry["path"]: (entry["size"], round(entry["last_modified"].timestamp() * 1000) * 10**6)
                for page in store.list(directory)
                for entry in page
            },
        )

    def read_range(self, name: str, offsets: range) -> bytes:
        """Read part of an object, which must exist."""
        start, end = offsets.start, offsets.stop
        return self._request(f"read {name}", lambda store: bytes(store.get_range(name, start=start, end=end)))

    def read(self, name: str) -> tuple[bytes, str]:
        """The content and ETag of a small object; both are empty if it does not exist."""

        def get(store: S3Store) -> tuple[bytes, str]:
            with suppress(FileNotFoundError):
                response = store.get(name)
                etag = response.meta["e_tag"] or ""
                return bytes(response.bytes()), etag
            return b"", ""

        return self._request(f"read {name}", get)

    def swap(self, name: str, data: bytes, etag: str) -> str:
        """Replace the object with this ETag, or create it if `etag` is empty. Return the new ETag, or "" if the
        condition failed. Replacing needs an earlier `check_conditional_writes`.
        """
        mode: Any = {"e_tag": etag.strip('"') if self._strips_quotes else etag} if etag else "create"

        def put(store: S3Store) -> str:
            with suppress(AlreadyExistsError, PreconditionError):
                return store.put(name, data, mode=mode)["e_tag"] or ""
            return ""

        return self._request(f"write {name}", put)

    def upload(self, name: str, data: bytes) -> None:
        """Write a data file."""
        self._request(f"write {name}", lambda store: store.put(name, data, use_multipart=False), TRANSFER_TIMEOUT)

    def download(self, name: str) -> bytes:
        """Read a data file, which must exist."""
        return self._request(f"read {name}", lambda store: bytes(store.get(name).bytes()), TRANSFER_TIMEOUT)

    def move(self, name: str, destination: str) -> None:
        """Copy an object within the server, and delete the original."""
        self._request(f"copy to {destination}", lambda store: store.copy(name, destination))
        self._request(f"read {destination}", lambda store: store.head(destination))  # a copy can fail with status 200
        self.delete(name)

    def delete(self, name: str) -> None:
        """Delete an object if it exists."""

        def delete(store: S3Store) -> None:
            with suppress(FileNotFoundError):
                store.delete(name)

        self._request(f"delete {name}", delete)

    def check_conditional_writes(self, directory: str) -> None:
        """Some stores accept `If-None-Match` and `If-Match` but ignore them."""
        for _ in range(2):
            name = f"{directory}/probe-{uuid.uuid4().hex}"
            etag = self.swap(name, b"1", "")
            applied = [bool(self.swap(name, *write)) for write in ((b"2", ""), (b"3", etag), (b"4", etag))]
            self.delete(name)
            if applied == [False, True, False]:
                return
            self._strips_quotes = not self._strips_quotes
        hint = "exactly-once delivery needs a store that enforces If-None-Match and If-Match"
        raise Conflict(f"cannot write to {self.shown}: the store does not support conditional writes", hint=hint)

    def _request[T](self, operation: str, send: Callable[[S3Store], T], timeout: str = TIMEOUT) -> T:
        if (outbound := current_outbound()) != self._outbound:
            self._outbound, self._stores = outbound, {}
        for attempt in range(1, ATTEMPTS_MAX + 1):
            try:
                if timeout not in self._stores:
                    self._stores[timeout] = _connect(self._address, timeout, outbound, checksums=self._sends_checksums)
                return send(self._stores[timeout])
            except (BaseError, OSError, ValueError) as error:
                text = str(error)
            if _NEEDS_CHECKSUM.search(text) and not self._sends_checksums:
                self._sends_checksums, self._stores = True, {}
            elif _THROTTLED.search(text) and attempt < ATTEMPTS_MAX:
                time.sleep(backoff_s(attempt, BACKOFF_S, BACKOFF_S_MAX))
            else:
                break
        raise self._outage(operation, text)

    def _outage(self, operation: str, text: str) -> Unavailable:
        """Response bodies can echo the signed request, so only their code and message are reported."""
        if token := self._address.options.get("session_token"):
            text = text.replace(token, "***")
        cause = re.search(r"<Code>(\w+)</Code>", text) or re.search(
            r"(Connection refused|InvalidCertificate|TimedOut|dns error|status code: \d+)", text
        )
        reason = cause[1] if cause else text.partition("\n")[0][:MESSAGE_CHARS_MAX]
        if message := re.search(r"<Message>([^<]+)</Message>", text):
            reason += ": " + "".join(filter(str.isprintable, html.unescape(message[1][:MESSAGE_CHARS_MAX])))
        hint = "check the endpoint, the region, the credentials, and that the bucket exists"
        if self._outbound.proxy and not cause:
            hint += ", and `outbound.proxy`"
        if reason.startswith("AccessDenied"):
            hint = "allow s3:ListBucket on the bucket, and s3:GetObject, s3:PutObject and s3:DeleteObject on the prefix"
        elif "credentials" in self._address.options and re.search(r"api/token|security-credentials", text):
            reason, hint = f"no AWS credentials were found ({reason})", "set the AWS_* variables, or attach a role"
        operation = re.sub("[0-9a-f]{32}", "*", operation)  # a retry must not look like a new problem
        return Unavailable(f"cannot access {self.shown} to {operation}: {reason}", hint=hint)


def _connect(address: Address, timeout: str, outbound: Outbound, *, checksums: bool) -> S3Store:
    match = LOCATION.fullmatch(address.place)
    assert match is not None
    region = address.options.get("region", "us-east-1")
    endpoint = address.options.get("endpoint", f"https://s3.{region}.amazonaws.com").rstrip("/")
    settings: dict[str, Any] = {"checksum_algorithm": "SHA256"} if checksums else {}
    if match["key"]:
        keys = {"access_key_id": unquote(match["key"]), "secret_access_key": unquote(match["secret"])}
        credentials = keys | {"token": address.options.get("session_token"), "expires_at": None}
        settings |= keys | {"credential_provider": lambda: credentials}
    client: Any = {"allow_http": endpoint.startswith("http:"), "timeout": timeout, "connect_timeout": "20s"}
    own_cas = Path(address.options["ca"]).read_bytes() if "ca" in address.options else b""
    if "ca" in address.options or outbound.ca:
        client["root_certificate"] = outbound.ca.encode() + own_cas
    if proxy := outbound.proxy_for(endpoint):
        client |= {"proxy_url": proxy, "proxy_excludes": ",".join(outbound.exceptions)}
    return S3Store(
        match["bucket"],
        prefix=unquote(match["prefix"]).strip("/") or None,
        client_options=client,
        retry_config={"max_retries": 0},
        region=region,
        endpoint=endpoint,
        aws_endpoint_url_s3=endpoint,  # these options override the AWS_* variables of the same names
        conditional_put="etag",
        disable_bulk_delete=True,
        s3_express=False,
        skip_signature=False,
        virtual_hosted_style_request=False,
        **settings,
    )
