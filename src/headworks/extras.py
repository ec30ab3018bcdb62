"""The package extras of Headworks, and whether they are installed. Read next: `foundation/installer.py`."""

import sys
from importlib.util import find_spec
from pathlib import Path

from headworks.foundation.installer import can_install
from headworks.home import Layout
lazy from headworks.connector_api.registry import EXTRAS

MODULES = {  # of the extras that belong to no connector
    "acme": ("acme",),
    "apprise": ("apprise",),
    "avro": ("fastavro",),
    "patroni": ("patroni", "etcd", "psycopg"),
    "query": ("duckdb", "pyarrow"),
    "redis": ("redis",),
    "reports": ("duckdb", "pyarrow", "xlsxwriter"),
    "zookeeper": ("kazoo", "puresasl"),
}


def all_extras() -> dict[str, tuple[str, ...]]:
    """The modules of every extra, including those that connectors declare."""
    return dict(sorted((MODULES | EXTRAS).items()))


def modules_of(extra: str) -> tuple[str, ...]:
    """The modules that an extra installs. Loads the connectors only for one of theirs. Raises KeyError."""
    return MODULES.get(extra) or all_extras()[extra]


def is_installed(extra: str) -> bool:
    """Check an extra without importing it."""
    try:
        return all(find_spec(module) for module in modules_of(extra))
    except ModuleNotFoundError:  # the parent of a module such as `google.protobuf`
        return False


def is_installed_for_units(extra: str, home: Path) -> bool:
    """Whether the `python` of a platform's units has an extra of its own, as earlier hints advised."""
    packages = home / Layout.UNIT_PYTHON / f"lib/python3.{sys.version_info.minor}/site-packages"
    return all((packages / module.replace(".", "/")).exists() for module in modules_of(extra))


def is_available(extra: str) -> bool:
    """Whether an extra is installed, or will be when a configuration that needs it is applied."""
    return is_installed(extra) or can_install()
