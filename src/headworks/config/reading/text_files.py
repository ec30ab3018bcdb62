"""Reads the text files that a run receives when it starts: secrets, `${file:…}` and `env_file:`.

Reading a FIFO waits for its writer, because some secret managers deliver values that way.
"""

from pathlib import Path

from headworks.config.reading.confinement import check_readable
from headworks.errors import Refused
from headworks.foundation.text_encoding import Undecodable, decode_utf8

FILE_BYTES_MAX = 64 * 1024


def read_text(path: Path, kind: str, *, is_password: bool = False) -> str | None:
    """Read a file without its final newline; None if it is missing. Raises Refused, naming the file as `kind`."""
    try:
        if not is_password:  # a password is never quoted
            check_readable(path)
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Refused(f"cannot read the {kind}: {(error.strerror or 'unknown error').lower()}") from None
    if len(data) > FILE_BYTES_MAX:
        raise Refused(f"cannot use the {kind}: it is larger than {FILE_BYTES_MAX // 1024} KiB")
    try:
        text = decode_utf8(data)
    except Undecodable as error:
        raise Refused(f"cannot use the {kind}: {error.message}", hint=error.hint) from None
    if "\0" in text:
        raise Refused(f"cannot use the {kind}: it contains a NUL byte")
    return text.removesuffix("\n").removesuffix("\r")
