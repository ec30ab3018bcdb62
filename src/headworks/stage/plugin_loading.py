"""Imports the transform or driver of a plugin, and notices when its package changes.

    python -m headworks.stage.plugin_loading DIRECTORY PACKAGE     # fails unless all its plugins load

Read next: `headworks/plugins.py`.
"""

import inspect
import os
import re
import site
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.machinery import PathFinder
from importlib.metadata import EntryPoint
from importlib.util import module_from_spec
from pathlib import Path
from typing import Any

from headworks import plugins
from headworks.connector_api.polling.addresses import DRIVER_NAME, SERVER_COLUMNS
from headworks.connector_api.polling.connector import POLLER_OPTIONS
from headworks.connector_api.polling.driver import Driver, DriverOption
from headworks.errors import Error, NotFound, Refused, Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.native import signals
lazy from headworks.config.building.driver_checks import driver_objections

REASON_CHARS_MAX = 500


class PluginWatch:
    """Python cannot replace an imported package, so the stage exits when another version is installed.

    It keeps the loaded version if `objection` returns a reason why the installed one cannot run it.
    """

    def __init__(self, home: str, plugin: plugins.InstalledPlugin, objection: Callable[[], str] = str) -> None:
        self._home = home
        self._plugin = plugin
        self._objection = objection
        self._identity = _identity(plugin.folder)
        self._digest = plugins.digest_of(plugin)
        self._folder = plugin.folder
        self._problem = ""

    def check(self) -> None:
        """Raises Unavailable if the plugin was removed or replaced."""
        if self._identity is None or _identity(self._folder) != self._identity:
            try:
                current = plugins.find(self._home, self._plugin.name, self._plugin.kind)
            except NotFound as error:
                raise Unavailable(error.message, hint=error.hint) from None
            self._folder = current.folder
            self._identity = _identity(current.folder)
            is_same = (current, plugins.digest_of(current)) == (self._plugin, self._digest)
            self._problem = "" if is_same else self._switch_to(current)
        if self._problem:
            raise Unavailable(self._problem)

    def _switch_to(self, current: plugins.InstalledPlugin) -> str:
        package = f"{current.package} {current.version}"
        if objection := self._objection():
            return f"the stage keeps its previous plugin until it restarts, because {package} rejects it: {objection}"
        signals.send(os.getpid(), signals.TERM)
        return f"the plugin `{current.name}` was replaced; the next run uses {package}"


def watch_driver(home: str, plugin: plugins.InstalledPlugin, stage: StageSpec) -> PluginWatch:
    """Readings cannot wait, so the stage exits only for a driver that accepts it."""

    def objection() -> str:
        return driver_objections(home, plugin.name, [stage])[0]

    return PluginWatch(home, plugin, objection)


def _identity(directory: Path) -> tuple[int, int] | None:
    try:
        status = directory.stat()
    except OSError:
        return None
    return status.st_ino, status.st_ctime_ns


def load_transform(plugin: plugins.InstalledPlugin) -> Callable[..., Any]:
    """Import a plugin's function. Raises Refused."""
    with _loading(plugin):
        function: Callable[..., Any] = _import(plugin)
        if not callable(function):
            raise TypeError(f"{function!r:.80} is not a callable object")
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("a plugin cannot be `async`")
        return function


def load_driver(plugin: plugins.InstalledPlugin) -> Driver[Any]:
    """Import and create a plugin's driver. Raises Refused."""
    with _loading(plugin):
        if not re.fullmatch(DRIVER_NAME, plugin.name):
            raise ValueError(
                "the name of a driver has lower-case letters, digits and hyphens, and begins with a letter"
            )
        driver_class = _import(plugin)
        if not (isinstance(driver_class, type) and issubclass(driver_class, Driver)):
            raise TypeError(f"{driver_class!r:.80} is not a subclass of headworks.drivers.Driver")
        driver: Driver[Any] = driver_class()
        if not inspect.iscoroutinefunction(driver.connect):
            raise TypeError("`connect` must be `async`")
        for name, option in driver.options.items():
            if not isinstance(option, DriverOption):
                raise TypeError(f"the option `{name}` is not a DriverOption")
            if name in (*POLLER_OPTIONS, *SERVER_COLUMNS) or not re.fullmatch("[a-z][a-z0-9_]*", name):
                raise ValueError(f"the option name `{name}` is reserved, or not a lower-case identifier")
        return driver


@contextmanager
def _loading(plugin: plugins.InstalledPlugin) -> Iterator[None]:
    try:
        yield
    except (Exception, SystemExit) as error:
        subject = f"the plugin `{plugin.name}` of {plugin.package} {plugin.version}"
        hint = f"check its entry point, {plugin.function}"
        raise Refused(f"cannot load {subject}: {exception_text(error)}", hint=hint, code="broken_plugin") from None


def _import(plugin: plugins.InstalledPlugin) -> Any:
    """Headworks' own packages take precedence over the plugin's dependencies."""
    site.addsitedir(str(plugin.folder))
    entry_point = EntryPoint(plugin.name, plugin.function, plugins.GROUPS[plugin.kind])
    _import_from(plugin.folder, entry_point.module.partition(".")[0])
    return entry_point.load()


def _import_from(directory: Path, name: str) -> None:
    """Import the module that was installed, not a copy in the working directory or the environment of Headworks."""
    spec = PathFinder.find_spec(name, [str(directory)])
    if spec is None or spec.loader is None or name in sys.modules or name in sys.stdlib_module_names:
        return
    module = sys.modules[name] = module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise


def exception_text(error: BaseException) -> str:
    """The type and the message of a plugin's exception."""
    return f"{type(error).__name__}: {error}"[:REASON_CHARS_MAX]


def main(folder: str, package: str) -> int:
    """Load all plugins of a package in a directory, for `hw plugin add`."""
    try:
        for plugin in plugins.plugins_in(Path(folder), package):
            load = load_driver if plugin.kind == plugins.DRIVER else load_transform
            load(plugin)
    except Error as error:
        print(error.message)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
