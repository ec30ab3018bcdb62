"""`redis://HOST/DATABASE`: a stream with `stream`, or polled values with `hash` or `keys`.

Streams can be replayed and polls cannot, so a polled address has a scheme of its own once it is parsed: `redis+keys`.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from functools import partial

from headworks.connector_api.declaration import (
    Connector,
    FieldProblem,
    Option,
    OptionCheck,
    Problem,
    Scheme,
    any_text,
    split_path,
)
from headworks.connector_api.polling.addresses import NAME_CHARS_MAX
from headworks.connector_api.polling.connector import POLLER_OPTIONS, polled_source
from headworks.connector_api.polling.fields import (
    PolledField,
    check_polled_fields,
    split_definition,
)
from headworks.connector_api.servers import TLS_OPTIONS, server_problem
from headworks.connectors.redis.points import device_name, parse_point
from headworks.model.report_limits import value_fault
from headworks.model.stage.specs import Address

DEFAULT_PORT = 6379
PLAIN, ENCRYPTED, POLLED = "redis", "rediss", "+keys"
STREAM, HASH, KEYS = "stream", "hash", "keys"
UNLIMITED = "none"
STREAM_CHARS_MAX = 200  # it is part of the names of consumer groups and of the dead-letter topic
DEVICES_MAX = 1000
_LOCATION = re.compile(r"//(?P<server>[^/#]+)(?:/(?P<database>[0-9]{1,5})?)?")
_LOOPBACK = re.compile(r"^(127\.0\.0\.1|\[::1\])(?=:|$)")


def is_encrypted(address: Address) -> bool:
    """Whether the connection uses TLS."""
    return address.kind.removesuffix(POLLED) == ENCRYPTED


def polled_keys(address: Address) -> list[str]:
    """The hash or the key prefix of each device."""
    return address.options.get(HASH, address.options.get(KEYS, "")).split(",")


def _parse(protocol: str, text: str, _declared: Collection[str]) -> Address:
    location, options = split_path(text, {STREAM, *_TARGET_OPTIONS, *_POLL_OPTIONS}, f"`{protocol}:`")
    if not (match := _LOCATION.fullmatch(location)):
        raise ValueError(f"invalid address; write {protocol}://HOST:PORT/0?stream=NAME, where 0 is the database")
    if len(options.keys() & {STREAM, HASH, KEYS}) != 1:
        raise ValueError("the address needs exactly one of `stream=NAME`, `hash=KEY` and `keys=PREFIX`")
    kind = protocol if STREAM in options else protocol + POLLED
    place = f"{kind}://{match['server']}/{int(match['database'] or 0)}"
    return Address(kind, place, options.get(STREAM, ""), options)


def _plain_server(text: str) -> str:
    """Host names are not resolved."""
    server, _, database = text.removeprefix("//").partition("/")
    server = _LOOPBACK.sub("localhost", server.lower().removesuffix(f":{DEFAULT_PORT}"))
    return f"//{server}/{database or 0}"


def _validate_server(address: Address) -> Problem | None:
    """`server_problem` takes every scheme that ends with `s` for an encrypted one."""
    if not is_encrypted(address) and (options := address.options.keys() & TLS_OPTIONS):
        return Problem(f"`{min(options)}` requires TLS", f"use {ENCRYPTED}://")
    return server_problem(address)


def _check_stream(name: str) -> Problem | None:
    if 0 < len(name) <= STREAM_CHARS_MAX and name.isprintable():
        return None
    return Problem(f"`stream` must have 1 to {STREAM_CHARS_MAX} printable characters")


def _check_maxlen(text: str) -> Problem | None:
    if text == UNLIMITED or re.fullmatch("[1-9][0-9]{0,11}", text):
        return None
    return Problem(f"`maxlen` must be a positive number of entries, or `{UNLIMITED}`")


def _warn_of_growth(target: Address) -> Problem | None:
    if "maxlen" in target.options:
        return None
    hint = f"add `&maxlen=1000000`, or `&maxlen={UNLIMITED}` if another program trims it"
    return Problem("the stream grows until Redis runs out of memory", hint)


def _validate_polled(address: Address) -> Problem | None:
    keys = polled_keys(address)
    names = [device_name(key) for key in keys]
    if len(keys) > DEVICES_MAX:
        return Problem(f"a stage can poll up to {DEVICES_MAX} devices", "divide them among several stages")
    if len(keys) > 1 and "name" in address.options:
        return Problem("several devices are named after their keys", "remove the option `name`")
    if len(set(names)) < len(names):
        return Problem("two keys give the same device name", "list each key once")
    if HASH in address.options and not all(keys):
        return Problem("`hash` needs the key of a hash", "write `hash=tank:1`, or `hash=tank:1,tank:2`")
    is_unnamed = keys == [""] or "name" in address.options
    for name in () if is_unnamed else names:
        if not name or len(name) > NAME_CHARS_MAX or value_fault(name, None):
            return Problem(f"{name[:80]!r} is not a valid device name", "poll this key alone, with `&name=NAME`")
    return _validate_server(address)


def _check_fields(_address: Address, fields: Mapping[str, str]) -> Iterator[FieldProblem]:
    hint = "write, for example, `fields: {level: level, running: pump bool}`"
    return check_polled_fields(fields, _parse_field, "polling Redis", hint)


def _parse_field(text: str) -> object:
    point_address, scale, offset = split_definition(text)
    return PolledField(parse_point(point_address), scale, offset)


def _scheme(protocol: str, suffix: str, query: str) -> Scheme:
    return Scheme(
        protocol + suffix,
        "Redis keys" if suffix else "Redis streams",
        partial(_parse, protocol),
        extra="redis",
        form=f"{PLAIN}{suffix}://HOST?{query}",
        is_encrypted=protocol == ENCRYPTED,
        plain_server=_plain_server,
    )


_STREAM_OPTIONS: dict[str, OptionCheck] = {STREAM: Option(_check_stream, "The key of the stream"), **TLS_OPTIONS}
_TARGET_OPTIONS: dict[str, OptionCheck] = {
    **_STREAM_OPTIONS,
    "maxlen": Option(_check_maxlen, "For a target, trim the stream to about this many entries", f"`{UNLIMITED}`"),
}
_POLL_OPTIONS: dict[str, OptionCheck] = {
    HASH: Option(any_text, "The key of each device's hash, separated by commas"),
    KEYS: Option(any_text, "The prefix of each device's keys, separated by commas. `keys=` reads keys without one"),
    **POLLER_OPTIONS,
    "name": Option(POLLER_OPTIONS["name"].check, "The record key of a single device", "its hash or prefix"),
    **TLS_OPTIONS,
}
_STREAM_SCHEMES = [
    _scheme(protocol, "", "stream=NAME")._replace(
        slots="headworks.connectors.redis.runtime.slots:RedisSlots",
        locate="headworks.connectors.redis.runtime.stream_reader:locate",
    )
    for protocol in (PLAIN, ENCRYPTED)
]
SOURCES = (
    *(
        Connector(
            scheme,
            "headworks.connectors.redis.runtime.stream_reader:StreamSource",
            _STREAM_OPTIONS,
            _validate_server,
            single_instance="a Redis stream cannot be divided among instances",
            guarantee="exactly once, while Redis keeps the entries",
        )
        for scheme in _STREAM_SCHEMES
    ),
    *(
        polled_source(
            _scheme(protocol, POLLED, "hash=KEY"),
            "headworks.connectors.redis.runtime.driver:create_source",
            _validate_polled,
            _check_fields,
        )._replace(options=_POLL_OPTIONS, hosts=None)
        for protocol in (PLAIN, ENCRYPTED)
    ),
)
TARGETS = tuple(
    Connector(
        scheme,
        "headworks.connectors.redis.runtime.stream_writer:StreamTarget",
        _TARGET_OPTIONS,
        _validate_server,
        recompute_refusal="the entries of a stream cannot be replaced",
        warn=_warn_of_growth,
        writing_options=("maxlen", *TLS_OPTIONS),
    )
    for scheme in _STREAM_SCHEMES
)
EXTRAS = {"redis": ("redis",)}
