"""A reusable connection to one HTTP server. The only module that uses urllib3.

Redirects are never followed here. Errors omit the path and the query, which may be secret. Used by `http_endpoint.py`.
"""

from __future__ import annotations

import http.client
import logging
import time
from collections.abc import Mapping
from math import inf
from typing import Any, NamedTuple
from urllib.parse import unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import DecodeError, HTTPError, ProtocolError

from headworks.errors import Unavailable
from headworks.foundation.durations import duration
from headworks.stage.tls import client_context, unreachable

IDLE_S_MAX = 30.0  # a firewall may have silently dropped an older connection
INTERIM_RESPONSES_MAX = 100
logging.getLogger("urllib3.connection").setLevel(logging.ERROR)  # its warnings contain URLs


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
    """`server` is a URL without credentials and path. `options` has the timeout and the TLS settings."""

    def __init__(self, server: str, options: Mapping[str, str]) -> None:
        self.server, self._options = server, options
        self._timeout_s = duration(options.get("timeout", "30s"))
        self._pools: urllib3.PoolManager | None = None
        self._reusable_until = -inf

    def request(
        self, method: str, resource: str, headers: Mapping[str, str], body: bytes | None, size_bytes_max: int
    ) -> Response:
        """Request a path with its query. Raises Unavailable if there is no response."""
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
            cause = _root_cause(error)
            if is_reused and isinstance(error, ProtocolError) and isinstance(cause, OSError):
                return self.request(method, resource, headers, body, size_bytes_max)  # closed while it was idle
            if isinstance(error, ProtocolError) and not isinstance(cause, OSError):
                raise Unavailable(f"{self.server} sent an invalid or incomplete response") from None
            raise unreachable(self.server, cause if isinstance(cause, OSError) else type(cause).__name__) from None
        return self._read(response, size_bytes_max)

    def close(self) -> None:
        """Disconnect. The next request connects again."""
        if self._pools is not None:
            self._pools.clear()
        self._pools, self._reusable_until = None, -inf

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
            context = settings["ssl_context"] = client_context(self._options)
            settings["assert_hostname"] = None if context.check_hostname else False
        if not (address := getproxies().get(url.scheme)) or proxy_bypass(url.netloc):
            return urllib3.PoolManager(**settings)
        proxy = urllib3.util.parse_url(address if "://" in address else f"http://{address}")
        login = urllib3.make_headers(proxy_basic_auth=unquote(proxy.auth)) if proxy.auth else None
        return urllib3.ProxyManager(proxy.url, proxy_headers=login, **settings)


def _root_cause(error: BaseException) -> BaseException:
    """urllib3 wraps the error of the socket, either as the cause or as an argument."""
    wrapped = [inner for inner in (*error.args, error.__cause__) if isinstance(inner, BaseException)]
    return _root_cause(wrapped[0]) if wrapped and isinstance(error, HTTPError) else error
