"""Known secrets: the single source of the values that alerts, the console, bundles and other nodes must not receive.

They are the values that runs have received (`secret_history.py`), the files in `secrets`, and the secrets in the
current configuration, which cover units that have not run yet. `headworks/foundation/redact.py` removes them from text.
"""

import os
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from threading import Lock
from urllib.parse import urlsplit

from headworks.config import secret_rules
from headworks.config.cluster_connection import connection_of
from headworks.config.env_files import PRELOAD_S_MAX, env_files_of, read_beforehand
from headworks.config.reading.private_values import possible_secrets, private_values
from headworks.config.reading.text_files import read_text
from headworks.config.reading.variables import VariableError, late_references
from headworks.config.run_environment import release_directories
from headworks.config.secret_history import Revision, secret_history
from headworks.errors import Error
from headworks.foundation.file_timeouts import map_with_timeout
from headworks.foundation.redact import Redactor
from headworks.home import Layout
from headworks.model.specs import PlatformSpec, UnitSpec

CACHE_TTL_S = 10.0  # how long a configured secret that no run has received yet may go unnoticed


class KnownSecrets:
    """A cached redactor for long-running processes. `units` returns the current configuration."""

    def __init__(self, home: Path, units: Callable[[], Iterable[UnitSpec]]) -> None:
        self._home, self._units = home, units
        self._history = secret_history(str(home))
        self._read_lock = Lock()
        self._read_at = float("-inf")
        self._revision: tuple[Revision, int] = None, 0
        self.latest = Redactor(())

    @property
    def is_fresh(self) -> bool:
        """Whether `latest` is valid. It expires as soon as a secret is stored, or a run receives a new one."""
        return time.monotonic() - self._read_at < CACHE_TTL_S and self._current_revision() == self._revision

    def _current_revision(self) -> tuple[Revision, int]:
        stored_ns = 0
        with suppress(OSError):
            stored_ns = (self._home / Layout.SECRETS).stat().st_mtime_ns
        return self._history.revision(), stored_ns

    def redactor(self) -> Redactor:
        """Return an up-to-date redactor. This may read files, so call it in a thread."""
        with self._read_lock:
            if not self.is_fresh:
                revision = self._current_revision()
                self.latest = load_redactor(self._home, self._units())
                self._read_at, self._revision = time.monotonic(), revision
            return self.latest

    def record_configured(self) -> None:
        """Add the configured secrets to the history, for runs that an older version started without recording them."""
        with suppress(OSError):  # on a full disk, current values are still redacted
            self._history.record("", _configured_secrets(str(self._home), list(self._units())))

    def record_urls(self, urls: Iterable[str]) -> None:
        """Redact literal webhook URLs from now on: the path of such a URL is usually its only credential."""
        literal = (url.partition("#")[0] for url in urls if url.startswith("http"))
        with suppress(OSError):
            self._history.record("alerts", (url for url in literal if "${" not in url and urlsplit(url).path[1:]))


def load_redactor(home: Path, units: Iterable[UnitSpec] = (), *, all_variables: bool = False) -> Redactor:
    """Build the redactor of a home. Without `units`, no file outside the home is read.

    `all_variables` also redacts the values in `env:` and `env_file:` that do not look like secrets.
    """
    configured = _configured_secrets(str(home), list(units), all_variables=all_variables)
    return Redactor([*_secret_files(home), *configured, *secret_history(str(home)).values()])


def redactor_for_plan(home: Path, old: PlatformSpec | None, new: PlatformSpec) -> Redactor:
    """Build a redactor for the secrets of a home and those written in two configurations."""
    units = [*(old.units.values() if old else ()), *new.units.values()]
    literals = (value for unit in units for value in _literal_secrets(unit) if "${" not in value)
    return Redactor([*_secret_files(home), *literals, *secret_history(str(home)).values()])


def _secret_files(home: Path) -> Iterator[str]:
    """Read the files in `secrets` and the platform's own key."""
    paths = (Path(directory, name) for directory, _, names in os.walk(home / Layout.SECRETS) for name in names)
    versions = home / Layout.SECRET_VERSIONS
    for path in [*(path for path in paths if path.parent != versions), home / Layout.SYSTEM_SECRET]:
        with suppress(OSError):
            data = path.read_bytes() if path.is_file() else b""
            yield from (data.decode("utf-8", "replace"), data.hex())


def _configured_secrets(home: str, units: list[UnitSpec], *, all_variables: bool = False) -> Iterator[str]:
    """Find the secrets that these units would receive now, skipping files that are unreadable or do not respond."""
    for unit in units:
        yield from (value for value in _literal_secrets(unit) if "${" not in value)  # others are recorded at start
        yield from private_values(unit.env) if all_variables else ()
    for variables in read_beforehand(list({files for unit in units for files in env_files_of(unit, home)})):
        if not isinstance(variables, Error):
            yield from secret_rules.scan_env_file(variables)
            yield from possible_secrets(variables.values()) if all_variables else ()
    paths = list({path for unit in units for path in _referenced_files(home, unit)})
    for content in map_with_timeout(_read_regular_file, paths, PRELOAD_S_MAX):
        if isinstance(content, str):
            yield from possible_secrets([content, *secret_rules.in_text(content)])
    engines = list({unit.streams for unit in units})
    for cluster in map_with_timeout(lambda engine: connection_of(home, engine), engines, PRELOAD_S_MAX):
        if cluster is not None and not isinstance(cluster, Error):
            yield from cluster.secrets


def _literal_secrets(unit: UnitSpec) -> Iterator[str]:
    yield from secret_rules.scan_variables({**unit.vars, **unit.env})
    yield from secret_rules.scan_command(unit.command)
    yield from secret_rules.scan_command(unit.stop.command)
    yield from secret_rules.scan_probes([unit.ready.probe, unit.health, *(unit.upgrade.smoke if unit.upgrade else ())])
    yield from secret_rules.scan_stage(unit.stage) if unit.stage else ()


def _referenced_files(home: str, unit: UnitSpec) -> Iterator[Path]:
    """List the files behind `${secret:…}` and `${file:…}` in the unit's environment and stage addresses."""
    stage = unit.stage
    for text in (*unit.env.values(), *((*stage.addresses, *stage.options.values()) if stage else ())):
        with suppress(VariableError):
            for kind, name in late_references(text):
                if kind == "secret":
                    yield Path(home, Layout.SECRETS, name)
                else:
                    yield Path(name.replace("${version_dir}", release_directories(home, unit).get("version_dir", "")))


def _read_regular_file(path: Path) -> str | None:
    """Skip FIFOs: reading one would consume the value that is meant for the unit."""
    return read_text(path, f"file `{path}`") if os.path.isfile(path) else None
