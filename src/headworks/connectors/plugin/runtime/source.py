"""The poller with a driver from an installed package."""

from collections.abc import Sequence

from headworks import plugins
from headworks.connector_api.polling.devices import resolve_stage
from headworks.connectors.plugin.declaration import driver_name
from headworks.errors import Unavailable
from headworks.stage.plugin_loading import load_driver, watch_driver
from headworks.stage.polling.source import PolledSource
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record


class PluginSource(PolledSource):
    """Restarts when the plugin is updated. If it is removed or rejects the stage, polling continues with a warning."""

    def __init__(self, route: Route) -> None:
        plugin = plugins.find(route.home, driver_name(route.source), plugins.DRIVER)
        self._watch = watch_driver(route.home, plugin, route.spec)
        self._plugin_warning = ""
        driver = load_driver(plugin)
        super().__init__(route, driver, resolve_stage(driver, route.source, route.spec, route.stage_name).checked())

    def receive(self, wait_s: float) -> Sequence[Record]:
        try:
            self._watch.check()
            self._plugin_warning = ""
        except Unavailable as error:
            self._plugin_warning = error.message
        return super().receive(wait_s)

    def current_warning(self) -> str:
        return "; ".join(filter(None, (self._plugin_warning, super().current_warning())))
