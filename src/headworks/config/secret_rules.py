"""Rules that decide which values in a unit's settings are secrets. Pure.

`run_environment.py` applies them to the expanded settings of each run, and `known_secrets.py` to the configuration.
Values of `${secret:…}` and `${file:…}` need no rule. docs/operations/secrets.md lists the rules for users.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import pairwise
from urllib.parse import unquote

from headworks.config.reading.private_values import possible_secrets
from headworks.foundation.redact import is_secret_name
from headworks.foundation.regexes import regex
from headworks.model.specs import Probe
from headworks.model.stage.specs import StageSpec

AMBIGUOUS_CHARS_MIN = 8  # `SORT_KEY=name` is not a secret, but `APP_KEY=c2VjcmV0` is
_ABBREVIATION = regex(r"(?:^|[_.-]|db|pg|ssh|require)pass$|[_.-]pwd?$", re.IGNORECASE)
_AMBIGUOUS = regex(r"(?:^|[_.-])(?:key|dsn|salt|auth|authorization|cookie|webhook(?:[_-]url)?)$", re.IGNORECASE)
_ORDINARY = regex(
    r"(?:^|[_-])(?:host(?:s|name)?|port|name|user(?:name)?|db|database|dir|file|home|env|environment|level|module"
    r"|region|version|lang|tz|stdin)$|path$|^no-",
    re.IGNORECASE,
)
_URL_PASSWORD = regex(r"://[^\s/:@]*:([^\s/]+)@")
_VALUE = r"""(?:"([^"]*)"|'([^']*)'|([^\s"';&|]+))"""
_ASSIGNMENT = regex(rf"(?<![\w.-])-{{0,2}}(\w[\w.-]{{0,63}})=(?={_VALUE})")
_OPTION = regex(rf"(?<!\S)--?(\w[\w.-]{{0,63}}) +(?!-)(?={_VALUE})")
_OPTION_NAME = regex(r"--?(\w[\w.-]{0,63})")
_AUTHORIZATION = regex(r"(?:^|[Aa]uthorization: *)(?:Bearer|Basic|Token) +([\w.~+/=-]{8,})")
_SHELL_EXPANSION = regex(r"\$(?:\w+$|[{(])")


def scan_variables(variables: Mapping[str, str]) -> Iterator[str]:
    """Find secrets in environment variables, HTTP headers or other named values."""
    for name, value in variables.items():
        if _is_secret(name, value):
            yield from possible_secrets([value])
        yield from in_text(value)


def scan_env_file(variables: Mapping[str, str]) -> Iterator[str]:
    """Find secrets in an `env_file:`. Such files exist to hold credentials, so unrecognized names count as secret."""
    yield from scan_variables(variables)
    yield from possible_secrets(
        value for name, value in variables.items() if len(value) >= AMBIGUOUS_CHARS_MIN and not _ORDINARY.search(name)
    )


@lru_cache(maxsize=256)  # the instances of a unit usually share their command
def scan_command(argv: tuple[str, ...]) -> tuple[str, ...]:
    """Find secrets in a command line, such as the argument of `--password`."""
    secrets: list[str] = []
    for word, following in pairwise([*argv, ""]):
        name, equals, value = word.partition("=")
        if (option := _OPTION_NAME.fullmatch(name)) and (equals or not following.startswith("-")):
            secrets += _in_parameter(option[1], value if equals else following)
        secrets += in_text(word)
    return tuple(secrets)


def scan_probes(probes: Iterable[Probe | None]) -> Iterator[str]:
    """Find secrets in readiness checks, health checks and smoke tests."""
    for probe in probes:
        if probe is not None and probe.kind != "log":
            yield from in_text(probe.target) if isinstance(probe.target, str) else scan_command(probe.target)
            yield from in_text(probe.address)
            yield from scan_variables(probe.headers)


def scan_stage(stage: StageSpec) -> Iterator[str]:
    """Find secrets in the addresses, options and program of a stage."""
    for address in stage.addresses:
        yield from in_text(address)
    yield from scan_variables(stage.options)
    yield from scan_command(stage.program)


def in_text(text: str) -> Iterator[str]:
    """Find credentials embedded in a URL, a connection string or a shell script."""
    for password in _URL_PASSWORD.findall(text):
        yield from _in_parameter("password", password)
    yield from _AUTHORIZATION.findall(text)
    for name, *alternatives in (*_ASSIGNMENT.findall(text), *_OPTION.findall(text)):
        yield from _in_parameter(name, "".join(alternatives))


def is_credential_name(name: str) -> bool:
    """Whether the name alone shows that its value is a secret: `api_key` or `db_pw`, but not `key`."""
    return is_secret_name(name) or _ABBREVIATION.search(name) is not None


def _in_parameter(name: str, value: str) -> Iterator[str]:
    """Skip `--password-file PATH` and `--password $PASSWORD`, and `key=COLUMN` in the address of a stage."""
    if name != "key" and _is_secret(name, value) and not _ORDINARY.search(name) and not _SHELL_EXPANSION.match(value):
        yield from possible_secrets([value, unquote(value)])


def _is_secret(name: str, value: str) -> bool:
    if is_credential_name(name):
        return True
    return len(value) >= AMBIGUOUS_CHARS_MIN and _AMBIGUOUS.search(name) is not None
