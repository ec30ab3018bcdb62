"""The command context of a grant other than an administrator's, which hides secrets as the console does.

Responses are redacted before they are formatted, which could truncate a secret. The streams are redacted as well, for
output that is no response.
"""

import io
import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

from headworks.cli.context import CliContext, View
from headworks.cli.remote.protocol import write_fully
from headworks.client.store_file import stored_units
from headworks.config.known_secrets import KnownSecrets, load_redactor
from headworks.errors import Unavailable
from headworks.foundation.redact import Redactor, mask_variables


class RestrictedContext(CliContext):
    """`app` is empty unless the grant is limited to one."""

    def __init__(self, home: Path, app: str) -> None:
        super().__init__()
        self.is_remote = self.is_restricted = True
        self._app = app
        self._secrets = KnownSecrets(home, tuple)  # the stored secrets, and all that a run has received

    def redactor(self) -> Redactor:
        """The current secrets."""
        return self._secrets.redactor()

    def redact_streams(self) -> None:
        """Replace stdout and stderr."""
        sys.stdout, sys.stderr = (
            io.TextIOWrapper(_RedactedFile(fd, self.redactor), "utf-8", "backslashreplace", line_buffering=True)
            for fd in (1, 2)
        )

    def show[Shape: Mapping[str, Any]](
        self, response: Shape, view: View[Shape], names: Callable[[Shape], Iterable[str]] | None = None
    ) -> None:
        """A stale response comes from the boot process, which reports all apps."""
        if self._app and "stale" in response:
            raise Unavailable("cannot reach the platform: the system process is unavailable", hint="try again")
        has_spec = response.get("schema") == "hw.unit/1"
        redactor = load_redactor(self.home, stored_units(self.home)) if has_spec else self.redactor()
        cleaned = redactor.cleaned(response, settings=has_spec)
        for wave in cleaned.get("waves") or ():  # the secrets of other releases are unknown
            for change in wave["changes"]:
                change["why"] = list(dict.fromkeys(text.partition(": ")[0] for text in change["why"]))
        super().show(mask_variables(cleaned) if has_spec else cleaned, view, names)

    def message(self, text: str, colour: str = "") -> None:
        """Redact before wrapping."""
        super().message(self.redactor().known(text), colour)


class _RedactedFile(io.FileIO):
    """Unbuffered, because a buffer could split a secret between two writes."""

    def __init__(self, fd: int, redactor: Callable[[], Redactor]) -> None:
        super().__init__(fd, "w", closefd=False)
        self._redactor = redactor

    def write(self, data: Any) -> int:
        write_fully(self.fileno(), self._redactor().known_bytes(bytes(data)))
        return len(data)
