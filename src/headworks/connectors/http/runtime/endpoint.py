"""The server of an HTTP poller or target: its credentials, and the meaning of its statuses.

Requests take only a path and a query, so credentials cannot reach another origin.

Read next: `foundation/http_session.py`.
"""

import base64
import re
import time
from collections.abc import Iterable, Mapping
from contextlib import closing
from http.client import responses
from math import inf
from string import punctuation
from urllib.parse import quote, quote_plus, unquote, unquote_to_bytes, urlencode, urljoin, urlsplit

import msgspec

from headworks.connectors.http.declaration import extra_headers, outcome_of
from headworks.errors import Refused, Unavailable
from headworks.foundation.durations import duration
from headworks.foundation.http_session import REDIRECT_STATUSES, HttpSession, Response, retry_after_s
from headworks.model.stage.specs import Address
from headworks.stage.tls import client_context, current_outbound, trust_hint

REDIRECTS_MAX = 5
REPLY_BYTES_MAX = 1 << 16  # of the response to a record or to a token request
EXPLANATION_CHARS_MAX = 300
SECRET_CHARS_MIN = 4  # redacting shorter values would garble an explanation
HEADERS = {"User-Agent": "headworks", "Accept": "application/json, */*;q=0.5", "Accept-Encoding": "gzip"}


class _Grant(msgspec.Struct):
    """The response of an OAuth 2.0 token endpoint."""

    access_token: str
    expires_in: float | None = None


class HttpEndpoint:
    """`resource`: the configured path and query. `retry_at`: the monotonic time at which `Retry-After` ends."""

    def __init__(self, address: Address) -> None:
        self._options, url = address.options, urlsplit(address.place)
        self._session = _new_session(address.shown, address.options)
        self.resource, self.retry_at = quote(address.resource, safe=punctuation), 0.0
        self._headers = {**HEADERS}
        if url.username is not None:
            self._headers["Authorization"] = _basic(unquote_to_bytes(f"{url.username}:{url.password or ''}"))
        if token := self._options.get("token"):
            name = self._options.get("header")
            self._headers[name or "Authorization"] = token if name else f"Bearer {token}"
        self._extra_headers = extra_headers(address)
        self._token_expires_at = -inf
        self._secrets = [unquote(url.password or ""), token or "", self._options.get("client_secret", "")]
        self._secrets += [*self._extra_headers.values(), *re.split(r"\?|&", self.resource)]

    def get(self, resource: str, size_bytes_max: int) -> tuple[str, Response]:
        """Follow redirects, and return the final resource and its complete response. Raises Unavailable."""
        for _ in range(REDIRECTS_MAX + 1):
            response = self._request("GET", resource, {}, None, size_bytes_max)
            if outcome_of(response.status, self._options, is_poll=True) == "accept":
                if response.status >= 300:
                    return resource, response._replace(body=b"")
                if response.defect:
                    raise Unavailable(response.defect)
                return resource, response
            if response.status not in REDIRECT_STATUSES or "Location" not in response.headers:
                raise self._outage(response)
            resource = self.resolve(resource, response.headers["Location"])
        raise Unavailable(f"{self._session.server} redirected more than {REDIRECTS_MAX} times")

    def send(self, body: Iterable[bytes] | bytes, headers: Mapping[str, str]) -> Response:
        """Raises Refused if the server rejects the content, and Unavailable for other failures."""
        response = self._request(self._options.get("method", "POST"), self.resource, headers, body, REPLY_BYTES_MAX)
        match outcome_of(response.status, self._options):
            case "reject":
                raise Refused(self._describe(self._session, response, explain=True))
            case "retry":
                raise self._outage(response)
        return response

    def resolve(self, resource: str, reference: str) -> str:
        """The path and query of a link in the response for `resource`. Raises Unavailable for another origin."""
        server = self._session.server
        try:
            url = urlsplit(urljoin(server + resource, reference))
            is_same_origin = _origin(url.geturl()) == _origin(server)
        except ValueError:
            raise Unavailable(f"{server} sent an invalid link") from None
        if not is_same_origin:
            message = f"{server} refers to another origin, {_printable(f'{url.scheme}://{url.hostname}')}"
            raise Unavailable(message, hint="links and redirects must keep the scheme, the host and the port")
        return quote((url.path or "/") + (url.query and f"?{url.query}"), safe=punctuation)

    def close(self) -> None:
        """Disconnect. An access token is kept."""
        self._session.close()

    def _request(
        self,
        method: str,
        resource: str,
        headers: Mapping[str, str],
        body: Iterable[bytes] | bytes | None,
        size_bytes_max: int,
    ) -> Response:
        uses_oauth, is_token_cached = "token_url" in self._options, time.monotonic() < self._token_expires_at
        if uses_oauth and not is_token_cached:
            self._renew_token()
        merged = {
            name.lower(): (name, value) for name, value in (self._headers | {**headers} | self._extra_headers).items()
        }
        response = self._session.request(method, resource, dict(merged.values()), body, size_bytes_max)
        if uses_oauth and response.status == 401:
            self._token_expires_at = -inf
            if is_token_cached:  # it may have been revoked
                return self._request(method, resource, headers, body, size_bytes_max)
        return response

    def _renew_token(self) -> None:
        """The client credentials grant of RFC 6749, section 4.4."""
        options, url = self._options, urlsplit(self._options["token_url"])
        headers = {**HEADERS, "Content-Type": "application/x-www-form-urlencoded"}
        form = {"grant_type": "client_credentials"} | {
            name: options[name] for name in ("scope", "audience") if name in options
        }
        login = {name: options[name] for name in ("client_id", "client_secret")}
        if options.get("client_auth") == "post":
            form |= login
        else:
            headers["Authorization"] = _basic(":".join(map(quote_plus, login.values())).encode())
        session, requested_at = _new_session(f"{url.scheme}://{url.netloc}", options), time.monotonic()
        resource = (url.path or "/") + (url.query and f"?{url.query}")
        with closing(session):
            response = session.request("POST", resource, headers, urlencode(form).encode(), REPLY_BYTES_MAX)
        if response.status != 200:
            self._note_retry_after(response)
            message = f"cannot get an OAuth token: {self._describe(session, response, explain=True)}"
            raise Unavailable(message, hint="check `token_url`, `client_id`, `client_secret` and `client_auth`")
        try:
            grant = msgspec.json.decode(response.body, type=_Grant, strict=False)
        except ValueError, RecursionError, msgspec.DecodeError:
            grant = _Grant("")
        if not re.fullmatch(r"[!-~]+", grant.access_token):
            raise Unavailable(
                f"cannot get an OAuth token: the response of {session.server} has no valid `access_token`"
            )
        self._headers["Authorization"] = f"Bearer {grant.access_token}"
        self._token_expires_at = requested_at + 0.9 * (grant.expires_in or inf)

    def _outage(self, response: Response) -> Unavailable:
        self._note_retry_after(response)
        hint = f"use the final URL, or add `accept={response.status}` if this status means success"
        return Unavailable(self._describe(self._session, response), hint=hint if response.status // 100 == 3 else "")

    def _note_retry_after(self, response: Response) -> None:
        self.retry_at = time.monotonic() + retry_after_s(response.headers.get("Retry-After", ""), time.time())

    def _describe(self, session: HttpSession, response: Response, *, explain: bool = False) -> str:
        """With `explain`, add the start of the body, without markup and without the secrets that it echoes."""
        message = f"{session.server} returned HTTP {response.status} {responses.get(response.status, '')}".rstrip()
        text = response.body[:REPLY_BYTES_MAX].decode(errors="replace") if explain else ""
        for secret in sorted([*self._secrets, self._headers.get("Authorization", "").partition(" ")[2]], key=len)[::-1]:
            if len(secret) >= SECRET_CHARS_MIN:
                text = text.replace(secret, "***")
        text = _printable(re.sub(r"<[^<>]*>", " ", text) if text.lstrip().startswith("<") else text)
        return f"{message}: {text}" if text else message


def _new_session(server: str, options: Mapping[str, str]) -> HttpSession:
    timeout_s = duration(options.get("timeout", "30s"))
    return HttpSession(
        server, timeout_s, current_outbound, tls=lambda: client_context(options), trust_hint=trust_hint(options)
    )


def _basic(login: bytes) -> str:
    return f"Basic {base64.b64encode(login).decode()}"


def _origin(text: str) -> tuple[str, str | None, int]:
    url = urlsplit(text)
    return url.scheme, url.hostname, url.port or (443 if url.scheme == "https" else 80)


def _printable(text: str) -> str:
    return "".join(filter(str.isprintable, " ".join(text.split())[:EXPLANATION_CHARS_MAX]))
