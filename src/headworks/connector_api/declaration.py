"""The types with which a connector declares itself, and the address syntax that most connectors share."""

import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple, Protocol
from urllib.parse import unquote

from headworks.connector_api.lists.formats import HostsFormat, TagsFormat
from headworks.foundation.durations import duration
from headworks.model.signals.writes import FieldValue
from headworks.model.stage.specs import Address

UNRESOLVED = "x"  # replaces each `${…}` while the configuration is validated
COMMIT_INTERVAL_S = 1.0


class Problem(NamedTuple):
    """A configuration error."""

    message: str
    hint: str = ""
    misspelled: tuple[str, Collection[str]] | None = None  # a word and the valid ones, for a "did you mean" hint


class FieldProblem(NamedTuple):
    """An error or a warning about one of the `fields` of a stage; about all of them if `name` is empty."""

    name: str
    message: str
    hint: str = ""
    is_warning: bool = False


def field_problems(fields: Mapping[str, str], parse: Callable[[str, str], object]) -> Iterator[FieldProblem]:
    """Parse each name and definition. `parse` raises ValueError, whose text may end in `; ` and a hint."""
    for name, text in fields.items():
        try:
            parse(name, text)
        except ValueError as error:
            message, _, hint = str(error).partition("; ")
            yield FieldProblem(name, message, hint)


OptionCheck = Callable[[str], Problem | None]
FieldsCheck = Callable[[Address, Mapping[str, str]], Iterable[FieldProblem]]
# Takes the definition of a valid field, and values that it must be able to hold. Returns why it cannot be written.
WriteCheck = Callable[[Address, str, Iterable[FieldValue]], Problem | None]


class ListenCheck(Protocol):
    """Validates the `listen` addresses of a stage. `is_published`: the proxy makes them reachable from outside."""

    def __call__(self, address: Address, sockets: Collection[str], *, is_published: bool) -> Problem | None: ...


@dataclass(frozen=True)
class Option:
    """An `OptionCheck` with its row in the reference, in Markdown. See `scripts/generate.py`."""

    check: OptionCheck
    meaning: str
    default: str = ""

    def __call__(self, value: str) -> Problem | None:
        return self.check(value)


class Scheme(NamedTuple):
    """An address syntax. `parse` takes the text after the colon and the names of the declared options, and raises
    ValueError. `extra` is the package extra that provides the driver; the declaration lists its modules in `EXTRAS`.
    """

    name: str
    title: str
    parse: Callable[[str, Collection[str]], Address]
    extra: str = ""
    aliases: tuple[str, ...] = ()
    slots: str = ""  # `module:function` that returns the `SlotStore` of a target; see `stage/positions/`
    locate: str = ""  # `module:function` that returns the `Location` of a source that is not a topic
    lookup: str = ""  # `module:function` that returns a `LookupSource`; see `stage/transforms/lookup_sources.py`
    form: str = ""  # an address with placeholders, for `hw explain` and the reference
    is_local: bool = False  # `Address.place` is a path; backups, renames and remote operation treat it as data
    is_database: bool = False  # `Address.name` is a table with typed columns
    is_encrypted: bool = False  # a plan warns if such an address is replaced with an unencrypted one
    plaintext_remedy: Callable[[Address], str] = lambda _: ""  # how options would encrypt it; see `plaintext.py`
    has_independent_servers: bool = False  # the members of a replicated service do not share their data
    plain_name: Callable[[str], str] = str  # one spelling for all that mean the same `Address.name`
    plain_server: Callable[[str], str] = str  # likewise for the text between colon and query, without credentials


class Connector(NamedTuple):
    """A source or a target."""

    scheme: Scheme
    constructor: str  # `module:function`, imported on first use and called with a `stage.route.Route`
    options: Mapping[str, OptionCheck] = {}
    validate: Callable[[Address], Problem | None] = lambda _: None  # for rules beyond single options
    single_instance: str = ""  # the reason why `instances` is rejected, if it is
    guarantee: str = "exactly once"  # shown by `hw why`, and listed in docs/guarantees.md
    replayable: bool = True  # False for a `stage.live_source.LiveSource`
    needs_subscription: bool = False  # messages are lost until the source has subscribed, so `--wait` waits for that
    has_old_records: bool = False  # a device time of any age is plausible, unless `fields` sets `age`
    commit_interval_s: float = 0.0  # of a live source, unless the target has `every`; 0 if it must not wait
    transactional: bool = True  # False for a target whose position is stored in the source topic
    more_extras: Callable[[Address], tuple[str, ...]] = lambda _: ()  # extras that only some addresses need
    check_fields: FieldsCheck | None = None  # if the source reads `fields` itself, in its own syntax
    check_write: WriteCheck | None = None  # if the source can write to its devices
    driver_plugin: Callable[[Address], str] = lambda _: ""  # the plugin that reads an address, and checks its options
    hosts: HostsFormat | None = None  # if the source reads a list of devices
    tags: TagsFormat | None = None  # if its `fields` can come from a list
    preview: str = ""  # `module:function` that replaces `Previewable.newest`; see `stage.interface.Preview`
    discover: str = ""  # `module:function` for `hw init --from`, which otherwise needs `tags`; see `discovery.py`
    suggested_every: str = ""  # the polling interval that `hw init --from` writes
    complete_address: Callable[[str], str] = str  # adds what the URL of `hw init --from` may omit
    recompute: str = ""  # `module:function` that returns the `RangeTarget` of a route; see `stage/recompute/`
    recompute_refusal: str = "messages are not sent again"  # the reason why there is no `recompute`
    archive: str = ""  # `module:function` that opens the files of a target for reading; see `history/archives.py`
    warn: Callable[[Address], Problem | None] = lambda _: None  # about a valid but risky address
    check_listen: ListenCheck | None = None  # if the source serves the stage's `listen` sockets
    duplicate_hint: str = ""  # if targets that look different can count as the same
    writing_options: tuple[str, ...] = ()  # those of a target that affect how it is written, but not its identity
    # the fields of a record that the device view omits, given all of them and the record's quality
    hidden_fields: Callable[[Mapping[str, object], str], Collection[str]] = lambda _fields, _quality: ()
    # the name in `fields` or `tags` of a reading, given its key and field and all those names; empty if it has none
    declared_field: Callable[[Address, str, str, Collection[str]], str] = lambda _address, _key, field, _names: field
    variant: tuple[str, Connector] | None = None  # an option, and the connector for addresses that have it

    def for_address(self, address: Address) -> Connector:
        """This connector or its variant."""
        return self.variant[1] if self.variant and self.variant[0] in address.options else self

    def problem(self, address: Address, unresolved: Collection[str] = ()) -> Problem | None:
        """The first error in an address. The values of `unresolved` options are not known yet."""
        for name, value in address.options.items():
            if name in self.options and name not in unresolved and (problem := self.options[name](value)):
                return problem
        return self.validate(address)


def any_text(_: str) -> Problem | None:
    """Accept every value of an option."""
    return None


def choice(name: str, *choices: str) -> OptionCheck:
    """Require one of these values."""
    return lambda value: None if value in choices else Problem(f"`{name}` must be one of {', '.join(choices)}")


def check_integer(name: str, low: int, high: int, value: str) -> Problem | None:
    """Require an integer in a range."""
    is_valid = re.fullmatch("[0-9]{1,9}", value) and low <= int(value) <= high
    return None if is_valid else Problem(f"`{name}` must be an integer from {low} to {high}")


def interval(value: str) -> Problem | None:
    """Require a duration."""
    try:
        duration(value)
    except ValueError:
        return Problem(f"`{value}` is not a duration", "use a value such as `10s`, `10m` or `1h`")
    return None


def split_options(text: str, declared: Collection[str]) -> tuple[str, dict[str, str]]:
    """Remove the declared options from a query string; return the remaining address and the decoded options."""
    location, _, query = text.partition("?")
    pairs = [part.partition("=") for part in query.split("&") if part]
    options = {name: unquote(value) for name, _, value in pairs if name in declared}
    remaining = "&".join(f"{name}={value}" for name, _, value in pairs if name not in declared)
    return f"{location}{remaining and '?'}{remaining}", options


def unresolved_options(text: str, address: Address) -> list[str]:
    """The options whose value has a `${…}` in the text of the address."""
    return [name for name in address.options if re.search(rf"[?&#]{re.escape(name)}=[^&]*\$\{{", text)]


def file_path(location: str) -> str:
    """The path in an address. On Windows, the slashes before a drive are dropped, as in `sqlite:///C:/plant.db`."""
    path = unquote(location)
    return path.lstrip("/") if os.path.splitdrive(path.lstrip("/"))[0] else path


def split_path(text: str, declared: Collection[str], subject: str) -> tuple[str, dict[str, str]]:
    """Like `split_options`, but reject undeclared options."""
    location, options = split_options(text, declared)
    if unknown := location.partition("?")[2]:
        allowed = ", ".join(sorted(declared))
        raise ValueError(f"`{unknown.partition('=')[0]}` is not an option of {subject}; allowed: {allowed}")
    return location, options
