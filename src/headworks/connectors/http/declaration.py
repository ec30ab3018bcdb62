"""HTTP connectors. Implemented in `runtime/webhook.py`, `runtime/poller.py` and `runtime/target.py`."""

import re
from collections.abc import Collection, Mapping
from functools import partial
from itertools import combinations
from urllib.parse import unquote

from headworks.connector_api.declaration import (
    COMMIT_INTERVAL_S,
    UNRESOLVED,
    Connector,
    Option,
    OptionCheck,
    Problem,
    Scheme,
    any_text,
    choice,
    interval,
    split_path,
)
from headworks.connector_api.servers import MAX_AGE, TLS_OPTIONS, server_problem
from headworks.foundation.durations import duration
from headworks.model.stage.specs import Address

BATCH_MAX = 10_000
INFLUX_BATCH = 1000
PAGES, PAGES_MAX = 100, 10_000
REJECTIONS = 10
HEADERS_MAX = 32
EXTRA_HEADERS = "header.NAME"  # the parser collects all such options here, one header per line
STATUSES = {"accept": "2xx,303", "reject": "400,409,413,422", "retry": ""}  # an expired token (401) rejects no record
_STATUS = r"[2-5]([0-9]{2}|xx)"
_FRAMING_HEADERS = ("content-length", "transfer-encoding", "connection")
DURATION_S_MIN, DURATION_S_MAX = 0.1, 7 * 86400
_TOKEN = re.compile(r"[!-~]([ -~]{0,8190}[!-~])?")
_HEADER = re.compile(r"[A-Za-z0-9_-]{1,100}")
_LOCAL = re.compile(r"unix://.*|tcp://(localhost|127(\.\d+){3}|\[::1\]):.*")


def _parse_webhook(text: str, declared: Collection[str]) -> Address:
    path, options = split_path(text, declared, "a webhook")
    if not path.startswith("/") or path.startswith("//") or "#" in path:
        raise ValueError("a webhook takes a path; use the form webhook:/orders?token=TOKEN")
    return Address("webhook", unquote(path), "", options)


def _parse_url(scheme: str, text: str, declared: Collection[str]) -> Address:
    """Options follow `#`, because the query belongs to the server."""
    url, _, fragment = text.partition("#")
    if not (match := re.fullmatch(r"//([^/?]+)(.*)", url, re.DOTALL)):
        raise ValueError(f"the address has no host; write {scheme}://HOST/PATH, or webhook:/PATH to receive requests")
    headers = re.findall(r"(?:^|&)(header\.[^=&]*)", fragment)
    _, options = split_path(f"?{fragment}", {*declared, *headers}, f"`{scheme}:`")
    lines = [f"{name.removeprefix('header.')}:{options.pop(name).strip(' ')}" for name in dict.fromkeys(headers)]
    if not all(line.isascii() and line.isprintable() for line in lines):
        raise ValueError("a header must consist of printable ASCII characters")
    options |= {EXTRA_HEADERS: "\n".join(lines)} if lines else {}
    return Address(scheme, f"{scheme}://{match[1]}", "", options, "/" + match[2].removeprefix("/"))


def extra_headers(address: Address) -> dict[str, str]:
    """The headers that the `header.NAME` options set."""
    return dict(line.split(":", 1) for line in address.options.get(EXTRA_HEADERS, "").splitlines())


def is_influx(address: Address) -> bool:
    """Whether a target sends InfluxDB line protocol."""
    return address.options.get("format") == "influx"


def listed_names(options: Mapping[str, str], option: str) -> frozenset[str]:
    """The field names in an option such as `tags`."""
    return frozenset(filter(None, map(str.strip, options.get(option, "").split(","))))


def outcome_of(status: int, options: Mapping[str, str], *, is_poll: bool = False) -> str:
    """`accept`, `reject` or `retry`. Options override the defaults, and a single status overrides its class."""
    for table in (options, {"accept": "2xx"} if is_poll else STATUSES):
        for pattern in (str(status), f"{status // 100}xx"):
            for outcome in STATUSES:
                if pattern in table.get(outcome, "").split(","):
                    return outcome
    return "retry"


def _matching(pattern: str, message: str, hint: str = "") -> OptionCheck:
    return lambda value: None if re.fullmatch(pattern, value) else Problem(message, hint)


def _count(name: str, maximum: int) -> OptionCheck:
    problem = Problem(f"`{name}` must be an integer from 1 to {maximum}")
    return lambda value: None if re.fullmatch("[0-9]{1,9}", value) and 1 <= int(value) <= maximum else problem


def _check_extra_headers(lines: str) -> Problem | None:
    names = [line.partition(":")[0].lower() for line in lines.splitlines()]
    if len(names) > HEADERS_MAX or not all(_HEADER.fullmatch(name) and name not in _FRAMING_HEADERS for name in names):
        return Problem(
            f"at most {HEADERS_MAX} headers can be set, and not {', '.join(_FRAMING_HEADERS)}",
            "write `header.X-Tenant=plant`",
        )
    return None


def _check_token_url(value: str) -> Problem | None:
    match = re.fullmatch(r"(https?://[^/?@]+)([/?][!-~]*)?", value)
    if match and not server_problem(Address("https", match[1], "", {})):
        return None
    return Problem("`token_url` must be a URL without credentials", "write `token_url=https://HOST/oauth/token`")


def _check_token(value: str) -> Problem | None:
    return None if _TOKEN.fullmatch(value) else Problem("`token` must be 1 to 8,192 printable ASCII characters")


def _check_header(value: str) -> Problem | None:
    return None if _HEADER.fullmatch(value) else Problem("`header` must be a header name", "write `header=X-Api-Key`")


def _check_duration(value: str) -> Problem | None:
    if (problem := interval(value)) or DURATION_S_MIN <= duration(value) <= DURATION_S_MAX:
        return problem
    return Problem(f"`{value}` is out of range", "use a duration from 100ms to 7d")


def _missing_option(address: Address) -> Problem | None:
    for name, needed in _REQUIRES:
        if name in address.options and needed not in address.options:
            value = "${secret:NAME}" if needed.endswith(("token", "secret")) else "…"
            return Problem(f"`{name}` requires `{needed}`", f"add `&{needed}={value}`")
    return None


def _validate_url(address: Address) -> Problem | None:
    options = address.options
    logins = {
        "the user name": "@" in address.place,
        "`token`": "token" in options and "header" not in options,
        "`token_url`": "token_url" in options,
        "`header.Authorization`": "authorization" in map(str.lower, extra_headers(address)),
    }
    if len(used := [name for name, is_used in logins.items() if is_used]) > 1:
        return Problem(f"{used[0]} and {used[1]} both need the Authorization header", "remove one, or set `header`")
    if address.kind == "https" and options.get("token_url", "").startswith("http:"):
        return Problem("`token_url` would send the client secret unencrypted", "use https://")
    statuses = [
        status for name in STATUSES for status in set(options.get(name, "").split(",")) if re.fullmatch(_STATUS, status)
    ]
    if len(statuses) > len(set(statuses)):
        return Problem("a status can be in only one of `accept`, `reject` and `retry`")
    return server_problem(address) or _missing_option(address)


def _validate_target(address: Address) -> Problem | None:
    options = address.options
    if re.search("[?&]max_age=", address.resource) and "max_age" not in options:
        hint = "options of a URL follow `#`, as in `#max_age=10s`; if the server needs it, write `max%5Fage`"
        return Problem("`max_age` is in the query, where it would not keep old records from being sent", hint)
    if "format" not in options and (misplaced := options.keys() & _INFLUX_OPTIONS):
        return Problem(f"`{min(misplaced)}` requires `format=influx`", "add `&format=influx`")
    for first, second in combinations(("tags", "integers", "omit"), 2):
        if shared := listed_names(options, first) & listed_names(options, second) - {UNRESOLVED}:
            return Problem(f"the field `{min(shared)}` is in both `{first}` and `{second}`")
    return _validate_url(address)


def _validate_poller(address: Address) -> Problem | None:
    if "every" not in address.options:
        return Problem("an HTTP source needs the option `every`", "append `#every=1m`; options follow `#`, not `?`")
    if len(address.options.keys() & {"next", "page", "offset"}) > 1:
        return Problem("only one of `next`, `page` and `offset` can be set")
    return _validate_url(address)


def _validate_webhook(address: Address) -> Problem | None:
    options = address.options
    if "signature" in options and "GET" in options.get("methods", ""):
        return Problem("a signature does not cover the query of a GET request", "use a `token` instead")
    if "allow_users" in options and options.keys() & {"token", "secret"}:
        return Problem("`allow_users` has no effect with a token or signature, which every sender needs", "remove it")
    for name in options.get("headers", "").lower().split(","):
        if name in ("authorization", "cookie", options.get("header", "-").lower()) or name.startswith("hw-"):
            return Problem(f"the header `{name}` cannot be stored", "it is reserved, or contains credentials")
    return _missing_option(address)


def _check_listen(address: Address, sockets: Collection[str], *, is_published: bool) -> Problem | None:
    """Check the `listen` addresses of a stage with a webhook."""
    if not sockets:
        return Problem("a webhook needs a socket", 'add `listen: {http: "tcp://127.0.0.1:8080"}`')
    if not address.options.keys() & {"token", "secret"} and (is_published or not all(map(_LOCAL.fullmatch, sockets))):
        return Problem("a webhook that other machines can reach needs a token", "append `?token=${secret:NAME}`")
    if "token" in address.options and "insecure" not in address.options and not all(map(_LOCAL.fullmatch, sockets)):
        hint = "listen on 127.0.0.1 and publish the port with TLS; or append `&insecure=true` if you trust the network"
        return Problem("the token would cross the network unencrypted", hint)
    return None


_REQUIRES = (
    *(
        ("header", "token"),
        ("parameter", "token"),
        ("signature", "secret"),
        ("secret", "signature"),
        ("cursor", "next"),
    ),
    *(("token_url", "client_id"), ("token_url", "client_secret")),
    *((name, "token_url") for name in ("client_id", "client_secret", "client_auth", "scope", "audience")),
)
_NAME = _matching(r"\S{1,200}", "the name of a field or parameter must be 1 to 200 characters without spaces")
_STATUS_LIST = _matching(
    f"{_STATUS}(,{_STATUS})*", "invalid list of statuses", "write `accept=302,409` or `reject=4xx`"
)
_WEBHOOK_OPTIONS: dict[str, OptionCheck] = {
    "token": Option(
        _check_token, "Senders pass it as `Authorization: Bearer TOKEN`, `Authorization: Token TOKEN` or `?token=TOKEN`"
    ),
    "header": Option(_check_header, "Also accept the plain token in this header"),
    "parameter": Option(_NAME, "Also accept the token in this query parameter"),
    "signature": Option(
        _matching("github|stripe", "`signature` must be github or stripe"),
        "`github` verifies `X-Hub-Signature-256`. `stripe` verifies `Stripe-Signature`, which may be five minutes old",
    ),
    "secret": Option(_matching(r"(?s).+", "`secret` is empty"), "The key of the signature"),
    "insecure": Option(choice("insecure", "true"), "Accept the `token` without TLS from other machines"),
    "allow_users": Option(
        _matching(r"[^\s,]+(,[^\s,]+)*", "invalid list of users", "write `allow_users=telegraf,1001`"),
        "Further local users who may send to a webhook without `token` or `signature`, separated by commas, or `*`",
    ),
    "headers": Option(
        _matching(
            f"{_HEADER.pattern}(,{_HEADER.pattern}){{0,{HEADERS_MAX - 1}}}",
            f"`headers` must list up to {HEADERS_MAX} header names",
        ),
        f"Up to {HEADERS_MAX} request headers to store with each record, separated by commas",
        "for `github`, its event and delivery headers",
    ),
    "methods": Option(
        _matching(
            "(GET|POST|PUT)(,(GET|POST|PUT))*", "`methods` must list GET, POST or PUT", "write `methods=GET,POST`"
        ),
        "Any of `GET`, `POST` and `PUT`, separated by commas. The query of a GET request is read as a form",
        "`POST`",
    ),
}
_OPTIONS: dict[str, OptionCheck] = {
    "timeout": Option(_check_duration, "How long to wait for the server", "`30s`"),
    "token": Option(_check_token, "Sent as `Authorization: Bearer TOKEN`"),
    "header": Option(_check_header, "Send the plain token in this header instead, such as `X-Api-Key`"),
    EXTRA_HEADERS: Option(
        _check_extra_headers, f"Up to {HEADERS_MAX} further headers, such as `header.X-Tenant=plant`"
    ),
    "token_url": Option(_check_token_url, "Get tokens from this URL with the OAuth 2.0 client credentials grant"),
    "client_id": Option(any_text, "The OAuth client"),
    "client_secret": Option(any_text, "Its secret"),
    "client_auth": Option(
        _matching("basic|post", "`client_auth` must be basic or post"),
        "`post` sends both in the body of the token request",
        "`basic`",
    ),
    "scope": Option(any_text, "OAuth scopes, separated by spaces"),
    "audience": Option(any_text, "The API that the token is for, if the provider requires it"),
    **TLS_OPTIONS,
}
_POLLER_OPTIONS: dict[str, OptionCheck] = {
    "every": Option(_check_duration, "The polling interval, from `100ms` to `7d`; required"),
    "items": Option(_NAME, "The path of the records in the response, such as `data.rows`", "the whole body"),
    "next": Option(
        _NAME, "The path of the next page's URL or cursor. `none` reads only the first page", "the `Link` header"
    ),
    "cursor": Option(_NAME, "Send the value of `next` in this query parameter"),
    "page": Option(
        _NAME, "Count pages in this query parameter until one is empty. The first is 1, unless the URL sets it"
    ),
    "offset": Option(_NAME, "Count records in this query parameter until a page is empty"),
    "pages": Option(_count("pages", PAGES_MAX), f"The most pages per poll, up to {PAGES_MAX:,}", f"`{PAGES}`"),
    "accept": Option(_STATUS_LIST, "Statuses besides 2xx that count as an empty response, such as `404`"),
}
_FIELD_LIST = _matching(r"[^,]{1,256}(,[^,]{1,256}){0,999}", "invalid list of fields", "write `tags=hall,floor`")
_INFLUX_OPTIONS: dict[str, OptionCheck] = {
    "format": Option(
        _matching("influx", "`format` must be influx", "omit it to send JSON"),
        "`influx` sends [line protocol](#write-to-influxdb), and enables the next five options",
    ),
    "measurement": Option(
        _matching(r"\w[\w ./:-]{0,199}", "`measurement` must be 1 to 200 letters, digits, spaces or any of _ . / : -"),
        "The measurement of all points",
        "the field `measurement`, or the topic",
    ),
    "tags": Option(_FIELD_LIST, "Fields to send as tags, separated by commas"),
    "integers": Option(_FIELD_LIST, "Fields to send as integers"),
    "omit": Option(_FIELD_LIST, "Fields to leave out. `key` omits that tag"),
    "duplicates": Option(
        choice("duplicates", "replace", "keep"),
        "For points with equal tags and time. `keep` adds less than a millisecond to all times",
        "`replace`, with a warning",
    ),
}
_TARGET_OPTIONS: dict[str, OptionCheck] = {
    "max_age": MAX_AGE,
    "batch": Option(_count("batch", BATCH_MAX), f"Send arrays of up to this many records (at most {BATCH_MAX:,})"),
    "method": Option(
        _matching("POST|PUT|PATCH", "`method` must be POST, PUT or PATCH"), "Or `PUT` or `PATCH`", "`POST`"
    ),
    "accept": Option(_STATUS_LIST, "Further statuses that mean success", f"`{STATUSES['accept']}`"),
    "reject": Option(_STATUS_LIST, "Further statuses that make a record a dead letter", f"`{STATUSES['reject']}`"),
    "retry": Option(_STATUS_LIST, "Statuses after which the request is repeated", "all others"),
    "rejections": Option(
        _count("rejections", 999_999_999), "The most records in a row that become dead letters", f"`{REJECTIONS}`"
    ),
}
_SCHEMES = [
    Scheme(name, "HTTP", partial(_parse_url, name), form="https://HOST/PATH", is_encrypted=name == "https")
    for name in ("http", "https")
]
WEBHOOK = Connector(
    Scheme("webhook", "a webhook", _parse_webhook, form="webhook:/PATH"),
    "headworks.connectors.http.runtime.webhook:WebhookSource",
    _WEBHOOK_OPTIONS,
    _validate_webhook,
    guarantee="durable before the 200 response; a repeated request is stored again",
    check_listen=_check_listen,
    replayable=False,
)
POLLERS = tuple(
    Connector(
        scheme,
        "headworks.connectors.http.runtime.poller:HttpPoller",
        _POLLER_OPTIONS | _OPTIONS,
        _validate_poller,
        guarantee="samples; a failed poll leaves a gap",
        replayable=False,
        commit_interval_s=COMMIT_INTERVAL_S,
    )
    for scheme in _SCHEMES
)
SOURCES = (WEBHOOK, *POLLERS)
TARGETS = tuple(
    Connector(
        scheme,
        "headworks.connectors.http.runtime.target:HttpTarget",
        _TARGET_OPTIONS | _INFLUX_OPTIONS | _OPTIONS,
        _validate_target,
        guarantee="at least once, in order within a partition",
        transactional=False,
        duplicate_hint="use a separate stage for each URL of a server",
    )
    for scheme in _SCHEMES
)
