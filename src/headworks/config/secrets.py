"""Reads the secrets behind `${secret:NAME}` and `${file:PATH}`: files that only their owner may read."""

import os
import re
import stat
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote, unquote

import msgspec

from headworks.config.reading.text_files import read_text
from headworks.config.reading.variables import Reference, VariableError, expand, parse
from headworks.errors import Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.specs import UnitSpec
from headworks.native.paths import permission_bits

_EMPTY_LINES = re.compile(r"[\r\n]\s*\Z")
_REFERENCE = re.compile(r"(?<!\$)(\$+)\{secret:([A-Za-z0-9][A-Za-z0-9._-]{0,254})[:}]")
GENERATED_BYTES = 24


def secret_problem(home: str, name: str) -> str:
    """Why a secret cannot be used; empty if it can."""
    path = Path(home, Layout.SECRETS, name)
    try:
        status = path.stat()
    except OSError:
        return f"secret `{name}` does not exist"
    if not stat.S_ISREG(status.st_mode):
        return f"secret `{name}` is not a regular file"
    return f"other users can read the secret `{name}`" if permission_bits(status) & 0o077 else ""


def read_secret(home: str, name: str) -> str | None:
    """Read `<home>/secrets/<name>` as a password; None if it is missing. Raises Refused if other users can read it."""
    problem = secret_problem(home, name)
    if problem.endswith("does not exist"):
        return None
    path = Path(home, Layout.SECRETS, name)
    if problem:
        raise Refused(f"cannot use a secret: {problem}", hint=f"chmod 600 {path}")
    return read_password(path, f"secret `{name}`")


def generate_secret(home: str | Path, name: str) -> None:
    """Create a random local secret durably, unless it exists. Hexadecimal digits never need quoting."""
    path = Path(home, Layout.SECRETS, name)
    if not os.path.lexists(path):
        path.parent.mkdir(mode=0o700, exist_ok=True)
        files.sync(path.parent.parent)
        with suppress(FileExistsError), files.creating(path) as file:
            file.write(os.urandom(GENERATED_BYTES).hex().encode())


def read_password(path: Path, description: str) -> str | None:
    """Like `read_text`, but strip the blank lines that editors leave after a single-line value.

    A multi-line value keeps them: a blank line is the only way to end it with a newline, which OpenSSH keys require.
    """
    text = read_text(path, description, is_password=True)
    if text is None:
        return None
    line = _EMPTY_LINES.sub("", text)
    return text if "\n" in line else line


def with_secrets(home: str, text: str) -> str:
    """Expand `${secret:NAME}` and `${file:PATH}` in an address, percent-encoded. Raises Refused if one is missing."""

    def lookup(ref: Reference) -> str | None:
        if ref.kind == "secret":
            value = read_secret(home, ref.name)
        else:
            value = read_password(Path(ref.name), f"file `{ref.name}`") if ref.kind == "file" else None
        return None if value is None else quote(value, safe="")

    try:
        return expand(text, lookup)
    except VariableError as error:
        raise Refused(f"cannot expand an address: {error.message}", hint=error.hint) from None


def expand_url(home: str, text: str) -> str:
    """Like `with_secrets`, except that a leading reference holds the URL itself and is not percent-encoded."""
    first = next(iter(parse(text)), "")
    if not isinstance(first, Reference):
        return with_secrets(home, text)
    head, _, rest = text.partition("}")
    return unquote(with_secrets(home, head + "}")).strip() + with_secrets(home, rest)


def secret_path(home: str | os.PathLike[str], text: str) -> Path:
    """The file that `${secret:name}` or `${file:path}` refers to."""
    (ref,) = parse(text)
    assert isinstance(ref, Reference)
    return Path(home, Layout.SECRETS, ref.name) if ref.kind == "secret" else Path(ref.name)


def private_problem(path: Path) -> str:
    """Why a file cannot hold a secret; empty when it can."""
    try:
        status = path.stat()
    except OSError as error:
        return f"cannot read {path}: {(error.strerror or 'unknown error').lower()}"
    return f"other users can read {path}" if permission_bits(status) & 0o077 else ""


def secret_hint(home: str, name: str) -> str:
    """The fix for `secret_problem`."""
    path = Path(home, Layout.SECRETS, name)
    if path.is_file():
        return f"chmod 600 {path}"
    pull = f", or `hw secret pull {name}` if another node has it" if Path(home, Layout.NODE_IDENTITY).exists() else ""
    return f"run `hw secret set {name}`{pull}"


def referenced_secrets(settings: object) -> set[str]:
    """The names of all `${secret:NAME}` in resolved settings, such as a unit spec."""
    if isinstance(settings, UnitSpec):  # the variables that it uses are already substituted
        settings = msgspec.structs.replace(settings, vars={}, provides=None, description="")
    text = msgspec.json.encode(settings).decode()
    return {name for dollars, name in _REFERENCE.findall(text) if len(dollars) % 2}  # `$${` is an escape
