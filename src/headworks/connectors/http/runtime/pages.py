"""One poll of a paginated HTTP API. Used by `poller.py`."""

import re
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import parse_qs, quote, unquote_plus

import msgspec

from headworks.connectors.http.declaration import PAGES
from headworks.connectors.http.runtime.endpoint import HttpEndpoint
from headworks.connectors.http.runtime.json_bodies import records_in
from headworks.errors import Refused, Unavailable
from headworks.foundation.http_session import Response
from headworks.streams.log.record_batch import Record

BODY_BYTES_MAX = 4 << 20
_LINK = re.compile(r'<([^<>]*)>((?:"[^"]*"|[^"<])*)')
_RELATIONS = re.compile(r';\s*rel\s*=\s*(?:"([^"]*)"|([^\s;,]*))', re.IGNORECASE)
_MORE = re.compile(
    r"has_?(more|next(_?page)?)|next_?(page|page_?token|token|cursor|link|url)|@odata\.nextlink", re.IGNORECASE
)
_ENVELOPE = re.compile(
    r"_?(links|(response_)?meta(data)?|pagination|paging|pages?|page_?info|cursors?|info)", re.IGNORECASE
)
_NO_PAGE = (b"null", b"false", b'""', b"0", b"{}")
ENVELOPE_DEPTH_MAX = 3


class PagedPoll:
    """`resource` is the next page, or empty once the poll has ended. If it ended early, `gap` has the reason."""

    def __init__(self, endpoint: HttpEndpoint, options: Mapping[str, str], payload_format: str) -> None:
        self._endpoint, self._options, self._format = endpoint, options, payload_format
        self.resource, self.gap, self.pages, self.body = endpoint.resource, "", 0, b""
        self._seen: set[int] = set()  # hashes of the requested resources

    def read_page(self) -> list[Record]:
        """After Unavailable, the page can be read again. Refused means that `body` is malformed, and ends the poll."""
        resource, response = self._endpoint.get(self.resource, BODY_BYTES_MAX)
        self._seen.add(hash(self.resource))
        previous, self.body, self.resource = self.body, response.body, ""
        self.pages += 1
        try:
            records = self._records(response)
        except Refused:
            if self.pages > 1 or _next_link(response) or self._options.keys() & {"next", "page", "offset"}:
                self.gap = "the page is malformed"
            raise
        if records and self.body == previous:
            self.gap = "the server sent the same page again; check the pagination options"
            return []
        try:
            self.resource = self._next_resource(resource, response, len(records))
        except Unavailable as error:
            self.gap = str(error)
        return records

    def _records(self, response: Response) -> list[Record]:
        body, path = response.body, self._options.get("items")
        if not body or not path:
            return records_in(body, response.headers.get("Content-Type", ""), self._format) if body else []
        if not (items := _lookup(body, path)) and not (self.pages > 1 and _members(body) is not None):
            raise Refused(f"the response is not JSON with the field `{path}`")
        return [] if items in (b"", b"null") else records_in(items)

    def _next_resource(self, resource: str, response: Response, count: int) -> str:
        """Raises Unavailable if there is a next page that cannot be requested."""
        options = self._options
        if options.get("next") == "none":
            return ""
        if name := options.get("page") or options.get("offset"):
            current = parse_qs(resource.partition("?")[2]).get(name, ["1" if "page" in options else "0"])[-1]
            if not re.fullmatch("[0-9]{1,18}", current):
                raise Unavailable(f"the query parameter `{name}` is not a number")
            following = _with_parameter(resource, name, str(int(current) + (1 if "page" in options else count)))
            return self._checked(following) if count else ""
        link = _text(_lookup(response.body, options["next"])) if "next" in options else _next_link(response)
        if link and "cursor" in options:
            return self._checked(_with_parameter(resource, options["cursor"], link))
        if link:
            return self._checked(self._endpoint.resolve(resource, link))
        if field := _announced_page(response.body):
            hint = "set `next` to the field with the link or cursor, or to `none` to read only the first page"
            raise Unavailable(f"the field `{field}` announces another page", hint=hint)
        return ""

    def _checked(self, resource: str) -> str:
        if hash(resource) in self._seen:
            raise Unavailable("the link to the next page forms a loop")
        if self.pages >= int(self._options.get("pages", PAGES)):
            raise Unavailable("there are more pages", hint="raise `pages`, or set `next=none` to read only the first")
        return resource


def _next_link(response: Response) -> str:
    """The target of `Link: <…>; rel="next"` (RFC 8288)."""
    for target, parameters in _LINK.findall(response.headers.get("Link", "")):
        if (match := _RELATIONS.search(parameters)) and "next" in (match[1] or match[2] or "").lower().split():
            return str(target)
    return ""


def _members(document: bytes) -> dict[str, msgspec.Raw] | list[msgspec.Raw] | None:
    """The undecoded members of a JSON object or array, so that numbers keep their digits."""
    with suppress(ValueError, RecursionError, msgspec.DecodeError):
        members: dict[str, msgspec.Raw] | list[msgspec.Raw] = msgspec.json.decode(
            document.removeprefix(b"\xef\xbb\xbf"), type=dict[str, msgspec.Raw] | list[msgspec.Raw]
        )
        return members
    return None


def _lookup(document: bytes, path: str) -> bytes:
    """The JSON at a dotted path; empty if there is none. The last name may contain dots, as in `@odata.nextLink`."""
    members, (name, _, rest) = _members(document), path.partition(".")
    if isinstance(members, dict) and path in members:
        return bytes(members[path])
    with suppress(LookupError, ValueError):
        if members:
            value = bytes(members[name] if isinstance(members, dict) else members[int(name)])
            return _lookup(value, rest) if rest else value
    return b""


def _text(value: bytes) -> str:
    """A JSON string or integer as text; empty for anything else."""
    with suppress(ValueError, msgspec.DecodeError):
        return str(msgspec.json.decode(value, type=str | int))
    return ""


def _announced_page(body: bytes, depth: int = 0) -> str:
    """The field by which a response in a common style refers to a further page."""
    members = _members(body) if body.lstrip().startswith(b"{") else None
    for name, raw in members.items() if isinstance(members, dict) else ():
        if name == "next" and _text(bytes(raw)).startswith(("http", "/")):
            return name
        if _MORE.fullmatch(name) and bytes(raw) not in _NO_PAGE:
            return name
        if depth and name == "next" and bytes(raw) not in _NO_PAGE:
            return name
        if (
            depth < ENVELOPE_DEPTH_MAX
            and _ENVELOPE.fullmatch(name)
            and (field := _announced_page(bytes(raw), depth + 1))
        ):
            return f"{name}.{field}"
    return ""


def _with_parameter(resource: str, name: str, value: str) -> str:
    path, _, query = resource.partition("?")
    kept = [pair for pair in query.split("&") if pair and unquote_plus(pair.partition("=")[0]) != name]
    return f"{path}?{'&'.join([*kept, f'{quote(name)}=' + quote(value, safe='')])}"
