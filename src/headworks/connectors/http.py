"""HTTP connectors. Implemented in `stage/webhook.py`, `stage/http_poller.py` and `stage/http_target.py`."""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import partial
from urllib.parse import unquote

from headworks.connectors.declaration import COMMIT_INTERVAL_S, Connector, Problem, Scheme, interval, split_path
from headworks.connectors.servers import TLS_OPTIONS, server_problem
from headworks.durations import duration
from headworks.model.stages import Address

BATCH_MAX = 10_000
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
    _, options = split_path(f"?{fragment}", declared, f"`{scheme}:`")
    return Address(scheme, f"{scheme}://{match[1]}", "", options, "/" + match[2].removeprefix("/"))


def _check_token(value: str) -> Problem | None:
    return None if _TOKEN.fullmatch(value) else Problem("`token` must be 1 to 8,192 printable ASCII characters")


def _check_header(value: str) -> Problem | None:
    return None if _HEADER.fullmatch(value) else Problem("`header` must be a header name", "write `header=X-Api-Key`")


def _check_batch(value: str) -> Problem | None:
    is_valid = re.fullmatch("[0-9]{1,9}", value) and 1 <= int(value) <= BATCH_MAX
    return None if is_valid else Problem(f"`batch` must be an integer from 1 to {BATCH_MAX}")


def _check_duration(value: str) -> Problem | None:
    if (problem := interval(value)) or DURATION_S_MIN <= duration(value) <= DURATION_S_MAX:
        return problem
    return Problem(f"`{value}` is out of range", "use a duration from 100ms to 7d")


def _validate_token(address: Address) -> Problem | None:
    if "header" in address.options and "token" not in address.options:
        return Problem("`header` requires `token`", "add `&token=${secret:NAME}`")
    return None


def _validate_url(address: Address) -> Problem | None:
    if "@" in address.place and "token" in address.options and "header" not in address.options:
        return Problem("the user name and `token` both need the Authorization header", "remove one, or set `header`")
    return server_problem(address) or _validate_token(address)


def _validate_poller(address: Address) -> Problem | None:
    if "every" not in address.options:
        return Problem("an HTTP source needs the option `every`", "append `#every=1m`; options follow `#`, not `?`")
    return _validate_url(address)


def listen_problem(address: Address, sockets: Collection[str], *, is_published: bool) -> Problem | None:
    """Check the `listen` addresses of a stage with a webhook."""
    if not sockets:
        return Problem("a webhook needs a socket", 'add `listen: {http: "tcp://127.0.0.1:8080"}`')
    if "token" not in address.options and (is_published or not all(map(_LOCAL.fullmatch, sockets))):
        return Problem("a webhook that other machines can reach needs a token", "append `?token=${secret:NAME}`")
    return None


_TOKEN_OPTIONS = {"token": _check_token, "header": _check_header}
_OPTIONS = {"timeout": _check_duration, **_TOKEN_OPTIONS, **TLS_OPTIONS}
_SCHEMES = [Scheme(name, "HTTP", partial(_parse_url, name)) for name in ("http", "https")]
WEBHOOK = Connector(
    Scheme("webhook", "a webhook", _parse_webhook),
    "headworks.stage.webhook:WebhookSource",
    _TOKEN_OPTIONS,
    _validate_token,
    guarantee="durable before the 200 response; a repeated request is stored again",
    replayable=False,
)
POLLERS = tuple(
    Connector(
        scheme,
        "headworks.stage.http_poller:HttpPoller",
        {"every": _check_duration, **_OPTIONS},
        _validate_poller,
        guarantee="samples; a failed poll leaves a gap",
        replayable=False,
        commit_interval_s=COMMIT_INTERVAL_S,
    )
    for scheme in _SCHEMES
)
TARGETS = tuple(
    Connector(
        scheme,
        "headworks.stage.http_target:HttpTarget",
        {"batch": _check_batch, **_OPTIONS},
        _validate_url,
        guarantee="at least once, in order within a partition",
        transactional=False,
    )
    for scheme in _SCHEMES
)
