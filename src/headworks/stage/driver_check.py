"""Validates stages with the driver of a plugin, for `config/building/driver_checks.py`.

python -m headworks.stage.driver_check HOME DRIVER     # reads the stages as JSON, and prints the problems of each
"""

import os
import sys

import msgspec

from headworks import plugins
from headworks.connector_api.polling.devices import resolve_stage, writable_problems
from headworks.errors import Error
from headworks.model.stage.specs import Address, StageSpec
from headworks.stage.plugin_loading import load_driver


def main(home: str, name: str) -> None:
    """The driver's own output goes to stderr."""
    stages = msgspec.json.decode(sys.stdin.buffer.read(), type=list[tuple[Address, StageSpec, list[str]]])
    with os.fdopen(os.dup(sys.stdout.fileno()), "wb") as output:
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        try:
            driver = load_driver(plugins.find(home, name, plugins.DRIVER))
        except Error as error:
            sys.exit(error.message)
        problems = []
        for address, spec, unresolved in stages:
            resolution = resolve_stage(driver, address, spec, name, unresolved)
            problems.append([*resolution.problems, *writable_problems(driver, spec, resolution)])
        output.write(msgspec.json.encode(problems))


if __name__ == "__main__":
    main(*sys.argv[1:])
