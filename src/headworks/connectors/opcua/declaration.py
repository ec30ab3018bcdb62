"""A subscription to an OPC UA server as a source. Implemented in `runtime/source.py`."""

import re
from collections.abc import Collection, Iterator, Mapping
from functools import partial

from headworks.connector_api.declaration import (
    COMMIT_INTERVAL_S,
    Connector,
    FieldProblem,
    Option,
    Problem,
    Scheme,
    any_text,
    choice,
    split_path,
)
from headworks.connector_api.lists.device_lists import TAGS_MAX
from headworks.connector_api.polling.connector import POLLER_OPTIONS, duration_up_to
from headworks.connector_api.servers import file_name, server_problem
from headworks.connectors.opcua.lists import TAGS
from headworks.model.stage.specs import Address

NAME_CHARS_MAX = 128
POLICIES = ("Basic256Sha256", "Aes128Sha256RsaOaep", "Aes256Sha256RsaPss")
NODE_ID = re.compile(
    r"(?:ns=(?P<index>\d{1,4});|nsu=(?P<uri>[^;]{1,1000});)?"
    r"(?P<identifier>i=\d{1,9}|i=[0-3]\d{9}|s=.{1,4096}|g=[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
    r"|b=(?:[\w+/]{4}){0,1000}[\w+/]{2}(?:[\w+/][\w+/=]|==))",
    re.ASCII,
)
_NAME = re.compile(r"\w[\w.-]*")
_SECURITY = {"certificate", "key", "server_certificate", "policy", "mode"}


def _parse(text: str, declared: Collection[str]) -> Address:
    url, options = split_path(text, declared, "`opc.tcp:`")
    if not (match := re.fullmatch(r"//([^/]+)(.*)", url, re.DOTALL)):
        raise ValueError("the address has no host; write opc.tcp://HOST:4840")
    return Address("opc.tcp", f"opc.tcp://{match[1]}", "", options, match[2])


def _check_node_id(value: str) -> Problem | None:
    hint = "write, for example, `ns=2;s=Tank.Level`, `nsu=URI;i=1001`, or `s=Tank.Level` with the option `namespace`"
    return None if NODE_ID.fullmatch(value) else Problem("invalid node id", hint)


def _validate(address: Address) -> Problem | None:
    if (given := address.options.keys() & _SECURITY) and not given >= {"certificate", "key", "server_certificate"}:
        hint = "the client's certificate must be trusted by the server, which exports its own"
        return Problem("a secure connection needs `certificate`, `key` and `server_certificate`", hint)
    if address.options.keys() >= {"backfill", "sample"}:
        return Problem("`backfill` cannot be combined with `sample`", "store the changes, and resample their history")
    return server_problem(address._replace(options={}))


def _plaintext_remedy(address: Address) -> str:
    """Unless the channel is encrypted, the server decides whether the password is, and for which certificate."""
    if "@" not in address.place:
        return ""
    if address.options.keys().isdisjoint(_SECURITY):
        return "add `certificate`, `key` and `server_certificate`"
    return "remove `mode=Sign`" if address.options.get("mode") == "Sign" else ""


def _check_fields(address: Address, fields: Mapping[str, str]) -> Iterator[FieldProblem]:
    if "subtree" in address.options:
        if fields:
            yield FieldProblem("", "`subtree` cannot be combined with `fields` or `tags`", "use two stages")
    elif not fields:
        hint = "`hw stage try` lists the server's variables; add them as `fields: {level: ns=2;s=Tank.Level}`"
        yield FieldProblem("", "the stage has no `fields`, so it reads nothing", hint, is_warning=True)
    if len(fields) > TAGS_MAX:
        yield FieldProblem("", f"an OPC UA source has at most {TAGS_MAX:,} variables", "use several stages")
    names = dict[str, str]()
    for name, text in fields.items():
        if len(name) > NAME_CHARS_MAX or not _NAME.fullmatch(name):
            yield FieldProblem(
                name, "invalid field name", f"use up to {NAME_CHARS_MAX} letters, digits, `_`, `.` and `-`"
            )
        elif problem := _check_node_id(text):
            yield FieldProblem(name, problem.message, problem.hint)
        elif (first := names.setdefault(text, name)) != name:
            yield FieldProblem(name, f"`{first}` has the same node id", "list each variable once")


def _declared_field(address: Address, key: str, field: str, names: Collection[str]) -> str:
    """A change has its variable as the key. In a sampled row, a variable loses the prefix of its device."""
    if "sample" not in address.options:
        return key if field in ("value", "text") else ""
    return f"{key}.{field}" if f"{key}.{field}" in names else field


def _hidden_fields(fields: Mapping[str, object], quality: str) -> Collection[str]:
    """A change has either a `value` or a `text`, and its `status` matters only if it is not good."""
    if not fields.keys() >= {"value", "text", "status"}:
        return ()
    unused = "text" if fields["text"] is None else "value"
    return (unused, "status") if quality == "good" else (unused,)


SOURCE = Connector(
    Scheme("opc.tcp", "OPC UA", _parse, extra="opcua", form="opc.tcp://HOST", plaintext_remedy=_plaintext_remedy),
    "headworks.connectors.opcua.runtime.backfill_source:open_source",
    {
        "every": Option(
            partial(duration_up_to, "1m"), "The sampling and publishing interval, from `10ms` to `1m`", "`1s`"
        ),
        "namespace": Option(any_text, "The namespace URI of node ids without `ns=` or `nsu=`", "namespace 0"),
        "subtree": Option(_check_node_id, "Read all variables below this node, instead of `fields`"),
        "sample": Option(
            partial(duration_up_to, "1d"),
            "Store rows of the latest values at this interval, up to `1d`",
            "each change",
        ),
        "name": Option(
            POLLER_OPTIONS["name"].check, "The key of sampled rows, and the prefix of live values", "the stage's name"
        ),
        "backfill": Option(
            partial(duration_up_to, "30d"),
            "Fill outages from the server's history, back to this age of up to `30d`",
            "none",
        ),
        "browse": Option(
            _check_node_id, "The node below which `hw init --from` and `hw stage try` list variables", "`Objects`"
        ),
        "certificate": Option(file_name, "The client's application certificate, in PEM or DER format"),
        "key": Option(file_name, "Its unencrypted RSA key"),
        "server_certificate": Option(file_name, "The certificate that the server must present"),
        "policy": Option(choice("policy", *POLICIES), f"Or `{POLICIES[1]}` or `{POLICIES[2]}`", f"`{POLICIES[0]}`"),
        "mode": Option(choice("mode", "Sign", "SignAndEncrypt"), "Or `Sign`", "`SignAndEncrypt`"),
    },
    _validate,
    guarantee="samples; an outage is recorded as bad",
    replayable=False,
    commit_interval_s=COMMIT_INTERVAL_S,
    check_fields=_check_fields,
    check_write=lambda _address, _definition, _values: None,  # only the server knows
    hidden_fields=_hidden_fields,
    declared_field=_declared_field,
    tags=TAGS,
    preview="headworks.connectors.opcua.runtime.source:preview",
    discover="headworks.connectors.opcua.runtime.discovery:discover",
)
SOURCES = (SOURCE,)
EXTRAS = {"opcua": ("asyncua",)}
