"""Prepares this node's member of a replicated service: `python -m headworks.operations.services.member HOME NAME ID`.

It installs the programs and writes the member's units to `NAME.units`, and prints errors to stdout. With ID 0, it sets
the data of a former member aside, or deletes that of a removed service. This is a separate process because the system
process neither loads YAML nor downloads.
"""

import json
import os
import sys
import time
from pathlib import Path

from msgspec.structs import replace

from headworks.config import Checks, ConfigError, load
from headworks.config.needed_extras import unit_extras
from headworks.config.recipes.definitions import read_definitions, write_record
from headworks.config.recipes.pins import read_pins
from headworks.config.recipes.provisioning import provision
from headworks.errors import Error
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.service_data import OLD_DATA_INFIX, data_root
from headworks.model.cluster.replication import Definition, ReplicaMember
from headworks.nodes import identity
from headworks.operations.extra_packages import install_extras
from headworks.operations.services import packages, removal
lazy from headworks.operations.images import pull_images


def prepare(home: Path, definition: Definition, member: ReplicaMember) -> None:
    """Install everything that the member needs. Idempotent."""
    name, node = definition.name, identity.load(home)
    declaration = f'services:\n  "{name}"' if not definition.is_backup else "backup"
    for variable, value in definition.download_env.items():
        if not value.startswith("/") or os.path.exists(value):
            os.environ[variable] = value
    file = home / Layout.REPLICATED / f"{name}.yaml"
    text = f"platform: {json.dumps(node.platform if node else name)}\n{declaration}: {definition.settings}\n"
    files.replace(file, text.encode(), durable=False, shared=True)
    loaded = load(
        file, checks=replace(Checks.here(home), replica=None if definition.is_backup else (definition, member))
    )
    old, (_, pin) = read_pins(home).get(name), loaded.provisioning.services[name]
    if not pin.programs.is_installed(home):
        packages.install_pinned(home, pin.programs, lambda *_: None)
    if any(unit.container for unit in loaded.spec.units.values()):
        pull_images(str(home), loaded.spec.units.values(), lambda *_: None)
    if old is not None and old.member != pin.member and (old.member or not definition.is_origin(member)):
        _set_data_aside(home, name)
    provision(home, loaded.provisioning)
    units = {key: replace(unit, replica_of=name) for key, unit in loaded.spec.units.items()}
    units[definition.unit] = replace(units[definition.unit], peer_ports=tuple(member.ports.values()))
    install_extras(lambda *_: None, home, unit_extras(units.values()))
    write_record(home, f"{name}.units", (definition.stamp, units))


def _set_data_aside(home: Path, name: str) -> None:
    """A new member must not start on the data of a former one."""
    link = data_root(home) / name
    directory, suffix = link.resolve(), OLD_DATA_INFIX + time.strftime("%Y%m%dT%H%M%S")
    for path in (directory, link.with_suffix(".dump")):
        if path.is_file() or any(path.glob("*")):
            path.rename(f"{directory}{suffix}{path.suffix}")
            files.sync(path.parent)
    if link.is_symlink() and any(directory.parent.glob(f"{directory.name}{OLD_DATA_INFIX}*")):
        directory.mkdir(mode=0o700, exist_ok=True)  # a dangling link would count as a lost disk
        files.sync(directory.parent)
    removal.delete(home / Layout.VOLUME_RECORDS / "main" / name)


def main(home: Path, name: str, member_id: int) -> None:
    """Act on the stored definition. It may be newer than the caller's, which then starts this program again."""
    definition = read_definitions(home, with_backup=True)[name]
    if definition.removed and not member_id:
        for path in removal.data_paths(home, name):
            removal.delete(path, home)
        removal.forget(home, name)
    elif not member_id:
        _set_data_aside(home, name)
    for member in [ReplicaMember(1, "", {})] if definition.is_backup else definition.members:
        if member.id == member_id:
            prepare(home, definition, member)


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]))
    except ConfigError as invalid:
        sys.stdout.write("; ".join(f"{error.message} ({error.hint})" for error in invalid.errors))
        sys.exit(1)
    except (Error, OSError) as failure:
        sys.stdout.write(str(failure))
        sys.exit(1)
