"""Loads an uploaded configuration as if it were already in the server's directory, without touching that.

The upload for `/srv/plant` is placed in `STAGE/srv/plant`, and symlinks stand in for the server's other files at every
level. Relative paths then resolve as they will afterwards, and removing the prefix gives the final specification.
"""

import dataclasses
import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec

from headworks.config.building.host_checks import Checks
from headworks.config.loading import Loaded, load
from headworks.config.reading.applied_from import applied_from
from headworks.config.reading.diagnostics import ConfigError
from headworks.model.digests import config_digest


def link_surroundings(stage: Path, removed: Collection[Path]) -> None:
    """Link everything that the staged directories lack, except the `removed` files."""
    for staged, _, _ in list(os.walk(stage)):
        real = Path("/", Path(staged).relative_to(stage))
        with suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            for path in real.iterdir():
                if path not in removed and not os.path.lexists(link := Path(staged, path.name)):
                    link.symlink_to(path)


def load_staged(stage: Path, root: Path, home: Path, layers: list[str]) -> Loaded:
    """Load from the working directory, which is the staged `root`. Raises ConfigError."""
    prefix = str(stage)
    try:
        loaded = load(layers, checks=Checks.here(home), release=applied_from(home).release_in(str(root)))
    except ConfigError as error:
        raise ConfigError(_without(prefix, list(error.errors))) from None
    spec = _without(prefix, loaded.spec)
    return dataclasses.replace(
        loaded,
        spec=msgspec.structs.replace(spec, digest=config_digest(spec)),
        warnings=_without(prefix, loaded.warnings),
        provisioning=dataclasses.replace(
            loaded.provisioning,
            services=_without(prefix, loaded.provisioning.services),
            replicated=_without(prefix, loaded.provisioning.replicated),
        ),
    )


def _without(prefix: str, value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        fields = msgspec.structs.asdict(value)
        changed = {name: new for name, old in fields.items() if (new := _without(prefix, old)) != old}
        return msgspec.structs.replace(value, **changed)
    if type(value) is str:
        return value.replace(prefix, "").replace(quote(prefix, safe=""), "") if len(value) >= len(prefix) else value
    if type(value) is dict:
        return {_without(prefix, key): _without(prefix, item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return getattr(value, "_make", type(value))(_without(prefix, item) for item in value)
    return value
