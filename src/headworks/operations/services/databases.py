"""Exports, imports and clones the database of one app, with the `databases` command of the service's recipe."""

import tempfile
from pathlib import Path
from typing import IO, Any

from headworks.config.reading.suggestions import did_you_mean
from headworks.errors import Error, NotFound, Refused
from headworks.home import Layout
from headworks.model.recipes.provisions import PLACEHOLDERS, Client
from headworks.model.state import State
from headworks.names import short
from headworks.system.runs.data_hooks import hook_process, published_installation


class Databases:
    """The databases of a service that is ready on this node. `service` is its full name."""

    def __init__(self, home: Path, state: State, service: str) -> None:
        self._home, self._state, self._service, self.name = home, state, service, short(service)
        instance = state.instances.get(service)
        unit = state.spec_of(instance) if instance is not None else None
        if unit is None or unit.provides is None or not unit.provides.databases:
            hint = f"if it is PostgreSQL from an earlier version of Headworks, run `hw service upgrade {self.name}`"
            raise Refused(f"the recipe of {self.name} cannot export or import a single database", hint=hint)
        if instance is None or instance.run is None or instance.run.ready_at is None:
            raise Refused(f"cannot use {self.name}: it is not ready", hint=f"run `hw why {self.name}`")
        self._provision, self._run = unit.provides, instance.run.id

    def namespace(self, app: str) -> str:
        """An app's name as the recipe sees it."""
        return Client(self._service, "", app).fill(PLACEHOLDERS["namespace"])

    def with_data(self) -> list[str]:
        """The namespaces that are not empty."""
        with tempfile.TemporaryFile() as output:
            self._call(f"list the databases of {self.name}", "list", stdout=output)
            output.seek(0)
            return output.read().decode(errors="replace").split()

    def export(self, app: str, output: IO[bytes]) -> None:
        """Write a consistent dump."""
        if self.namespace(app) not in (known := self.with_data()):
            hint = did_you_mean(app, known, "apps with data") if known else "see `hw service ls`"
            raise NotFound(f"cannot find data of {app} on {self.name}", hint=hint)
        self._call(f"export the database of {app}", "export", self.namespace(app), stdout=output)

    def load(self, app: str, dump: IO[bytes], *, replace: bool = False, name: str = "") -> None:
        """Load a dump completely or not at all. With `name`, into a second database that belongs to the app."""
        arguments = (self.namespace(app), self.namespace(name or app), *(["replace"] if replace else []))
        self._call(f"import the database of {app}", "import", *arguments, stdin=dump)

    def clone(self, source: str, target: str, *, replace: bool) -> None:
        """Copy through a temporary file in the home, so that a failed export cannot be loaded."""
        with tempfile.TemporaryFile(dir=self._home / Layout.SYSTEM_FOLDER) as dump:
            self.export(source, dump)
            dump.seek(0)
            self.load(target, dump, replace=replace)

    def _call(self, purpose: str, *arguments: str, **streams: Any) -> None:
        command = (*self._provision.databases, *arguments)
        process = hook_process(published_installation(self._home), self._state, self._run, command)
        try:
            process.complete(self._home, **streams)
        except Error as error:
            raise Error(f"cannot {purpose}: {error.message}", hint="no database was changed") from error
