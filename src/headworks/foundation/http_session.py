"""The HTTP client for other machines: alerts, stages and downloads. The only module that uses urllib3.

It applies the proxy and the CAs of `outbound.py`. Errors omit the path and the query, which may be secret. Only
`open_url` follows redirects. The platform's own API has a smaller client in `http_client.py`.
"""

import http.client
import logging
import ssl
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from email.utils import mktime_tz, parsedate_tz
from math import inf
from string import punctuation
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, urljoin, urlsplit
from urllib.request import getproxies, proxy_bypass

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import DecodeError, HTTPError, ProtocolError, ProxyError

from headworks.errors import Unavailable
from headworks.foundation.client_tls import ClientTls
from headworks.foundation.outbound import Outbound

RETRY_AFTER_S_MAX = 3600.0
REDIRECTS_MAX = 10
REDIRECT_STATUSES = (301, 302, 303, 307, 308)
PROXY_HINT = "check the proxy's address, credentials and rules, or add the host to `outbound.no_proxy`"
TRUST_HINT = "for a private CA, list its file in `outbound.ca`"
IDLE_S_MAX = 30.0  # a firewall may have silently dropped an older connection
INTERIM_RESPONSES_MAX = 100
logging.getLogger("urllib3.connection").setLevel(logging.ERROR)  # its warnings contain URLs


class Untrusted(Unavailable):
    """The server's certificate was rejected."""


class Response(NamedTuple):
    """`body` is decompressed. If it is incomplete, `defect` has the reason."""

    status: int
    headers: Mapping[str, str]  # case-insensitive
    body: bytes
    defect: str = ""


class _FinalResponse(http.client.HTTPResponse):
    """Skips `102 Processing` and `103 Early Hints`, which the standard library takes for the final response."""

    def begin(self) -> None:
        for _ in range(INTERIM_RESPONSES_MAX):
            super().begin()
            if not 102 <= self.status < 200:
                return
            self.headers = None  # type: ignore[assignment]
        raise http.client.HTTPException


class _Connection(HTTPConnection):
    response_class = _FinalResponse


class _TlsConnection(HTTPSConnection):
    response_class = _FinalResponse


class HttpSession:
    """A reusable connection to one server, which is a URL without credentials and path.

    `outbound` is consulted for each request. `tls` creates the context, if the additional CAs are not all it needs.
    """

    def __init__(
        self,
        server: str,
        timeout_s: float,
        outbound: Callable[[], Outbound],
        *,
        tls: Callable[[], ssl.SSLContext] | None = None,
        trust_hint: str = TRUST_HINT,
    ) -> None:
        self.server, self._timeout_s = server, timeout_s
        self._read_outbound, self._tls, self._trust_hint = outbound, tls, trust_hint
        self._outbound = Outbound()  # of the current pools
        self._proxy = ""  # its host and port
        self._pools: urllib3.PoolManager | None = None
        self._reusable_until = -inf

    def request(
        self,
        method: str,
        resource: str,
        headers: Mapping[str, str],
        body: Iterable[bytes] | bytes | None,
        size_bytes_max: int,
    ) -> Response:
        """Request a path with its query. Raises Unavailable if there is no response."""
        return self._read(self.send(method, resource, headers, body), size_bytes_max)

    def send(
        self, method: str, resource: str, headers: Mapping[str, str], body: Iterable[bytes] | bytes | None
    ) -> urllib3.BaseHTTPResponse:
        """Like `request`, but leave the body unread."""
        if (outbound := self._read_outbound()) != self._outbound:
            self.close()
            self._outbound = outbound
        is_reused, self._reusable_until = time.monotonic() < self._reusable_until, -inf
        try:
            pools = self._pools = self._pools or self._new_pools()
            if not is_reused:
                pools.clear()
            pool = pools.connection_from_url(self.server)
            pool.ConnectionCls = _TlsConnection if pool.scheme == "https" else _Connection
            response = pools.urlopen(
                method, self.server + resource, redirect=False, body=body, headers=headers, preload_content=False
            )
        except (HTTPError, OSError) as error:
            self.close()  # also reloads the certificates
            is_closed = isinstance(error, ProtocolError | ProxyError) and isinstance(_root_cause(error), OSError)
            if is_reused and is_closed:  # while it was idle
                return self.send(method, resource, headers, body)
            raise self._failure(error) from None
        if self._proxy and response.status == http.client.PROXY_AUTHENTICATION_REQUIRED:
            response.close()
            raise self._unreachable("HTTP 407 Proxy Authentication Required")
        return response

    def close(self) -> None:
        """Disconnect. The next request connects again."""
        if self._pools is not None:
            self._pools.clear()
        self._pools, self._reusable_until = None, -inf

    def _failure(self, error: Exception) -> Unavailable:
        cause = _root_cause(error)
        if isinstance(cause, ssl.SSLCertVerificationError):
            message = f"cannot verify the certificate of {self.server}: {cause.verify_message}"
            return Untrusted(message, hint=self._trust_hint)
        if isinstance(cause, OSError):
            return self._unreachable(cause.strerror or str(cause))
        if isinstance(error, ProtocolError):
            return Unavailable(f"{self.server} sent an invalid or incomplete response")
        return self._unreachable(type(cause).__name__)

    def _unreachable(self, reason: str) -> Unavailable:
        if self._proxy:
            return Unavailable(f"cannot reach {self.server} through the proxy {self._proxy}: {reason}", hint=PROXY_HINT)
        return Unavailable(f"cannot reach {self.server}: {reason}")

    def _read(self, response: urllib3.BaseHTTPResponse, size_bytes_max: int) -> Response:
        body, defect, connection = bytearray(), "", response.connection
        deadline = time.monotonic() + self._timeout_s
        encoding = response.headers.get("Content-Encoding", "").lower()
        if any(name in encoding for name in ("deflate", "br", "zstd")):  # not every urllib3 bounds these decoders
            defect = f"{self.server} used a compression other than the requested gzip"
        try:
            while not defect and (part := response.read1(1 << 16, decode_content=True)):
                body += part
                if len(body) > size_bytes_max:
                    defect = f"the response of {self.server} exceeds {size_bytes_max:,} bytes"
                elif time.monotonic() > deadline:
                    defect = f"the response of {self.server} timed out"
        except (HTTPError, OSError) as error:
            kind = "a corrupt compressed" if isinstance(error, DecodeError) else "an incomplete"
            defect = f"{self.server} sent {kind} response"
        if defect:
            response.close()
        elif connection is not None and not connection.is_closed:
            self._reusable_until = time.monotonic() + IDLE_S_MAX
        response.release_conn()
        return Response(response.status, response.headers, bytes(body), defect)

    def _new_pools(self) -> urllib3.PoolManager:
        url = urlsplit(self.server)
        settings: dict[str, Any] = {"retries": False, "timeout": self._timeout_s}
        if url.scheme == "https":
            context = self._tls() if self._tls else ClientTls().context(self.server, additional_cas=self._outbound.ca)
            settings["ssl_context"] = context
            settings["assert_hostname"] = None if context.check_hostname else False
        self._proxy = ""
        address = self._outbound.proxy_for(self.server) or getproxies().get(url.scheme)
        if not address or proxy_bypass(url.netloc):
            return urllib3.PoolManager(**settings)
        proxy = urllib3.util.parse_url(address if "://" in address else f"http://{address}")
        self._proxy = proxy.netloc or ""
        login = urllib3.make_headers(proxy_basic_auth=unquote(proxy.auth, "latin-1")) if proxy.auth else None
        return urllib3.ProxyManager(proxy.url, proxy_headers=login, **settings)


class Download:
    """A response whose body is read in parts, and is not decompressed."""

    def __init__(self, server: str, response: urllib3.BaseHTTPResponse) -> None:
        self._server, self._response = server, response
        self.status = response.status

    @property
    def status_text(self) -> str:
        """Such as `HTTP 404 Not Found`."""
        return f"HTTP {self.status} {http.client.responses.get(self.status, '')}".rstrip()

    def read(self, size_bytes: int) -> bytes:
        """Return fewer bytes only at the end. Raises Unavailable."""
        try:
            return self._response.read(size_bytes, decode_content=False)
        except (HTTPError, OSError) as error:
            if isinstance(_root_cause(error), TimeoutError):
                raise Unavailable(f"the response of {self._server} timed out") from None
            raise Unavailable(f"the response of {self._server} is truncated") from None


def retry_after_s(header: str, now: float, delay_s_max: float = RETRY_AFTER_S_MAX) -> float:
    """The delay in a `Retry-After` header, which has seconds or a date; 0 if it is invalid."""
    try:
        date = parsedate_tz(header)
        return min(max(0.0, mktime_tz(date) - now if date else float(header)), delay_s_max)
    except ValueError, OverflowError:
        return 0.0


def split_url(url: str) -> tuple[str, str]:
    """The server and the resource of a URL, as `HttpSession` takes them."""
    parts = urlsplit(url)
    resource = (parts.path or "/") + (parts.query and f"?{parts.query}")
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}", quote(resource, safe=punctuation)


@contextmanager
def open_url(url: str, timeout_s: float, outbound: Outbound, *, authorization: str = "") -> Iterator[Download]:
    """GET a URL and follow its redirects. Only the first server receives `authorization`. Raises Unavailable."""
    first_server = split_url(url)[0]
    for _ in range(REDIRECTS_MAX + 1):
        server, resource = split_url(url)
        headers = {"User-Agent": "headworks"}
        if authorization and server == first_server:
            headers["Authorization"] = authorization
        session = HttpSession(server, timeout_s, lambda: outbound)
        with closing(session), closing(session.send("GET", resource, headers, None)) as response:
            if response.status not in REDIRECT_STATUSES or "Location" not in response.headers:
                yield Download(server, response)
                return
        try:
            url = urljoin(url, response.headers["Location"])
        except ValueError:
            raise Unavailable(f"{server} sent an invalid redirect") from None
    raise Unavailable(f"{first_server} redirected more than {REDIRECTS_MAX} times")


def _root_cause(error: BaseException) -> BaseException:
    """urllib3 wraps the error of the socket, either as the cause or as an argument."""
    wrapped = [inner for inner in (*error.args, error.__cause__) if isinstance(inner, BaseException)]
    return _root_cause(wrapped[0]) if wrapped and isinstance(error, HTTPError) else error
