"""The Redis driver of the poller. A device is a hash, or the keys with a prefix; one command reads it atomically."""

import asyncio
from collections.abc import Hashable, Mapping
from dataclasses import replace
from typing import Any

from headworks.connector_api.polling.connector import POLLER_OPTIONS
from headworks.connector_api.polling.devices import resolve_stage
from headworks.connector_api.polling.driver import Device, DeviceUnavailable, Driver, NoConnection, Point, Result
from headworks.connectors.redis.declaration import DEFAULT_PORT, HASH, polled_keys
from headworks.connectors.redis.points import RedisValue, device_name, parse_point
from headworks.connectors.redis.runtime.connection import RedisConnection, WrongType
from headworks.errors import Error
from headworks.model.stage.specs import Address
from headworks.stage.polling.source import PolledSource
from headworks.stage.route import Route


class RedisSession:
    """All devices of a stage share one connection. `Device.path` is the hash or the prefix."""

    def __init__(self, redis: RedisConnection, *, reads_hashes: bool) -> None:
        self._redis = redis
        self._reads_hashes = reads_hashes

    async def read(self, device: Device, points: Mapping[str, Point[RedisValue]]) -> Mapping[str, Result]:
        names = [point.address.name for point in points.values()]
        if self._reads_hashes:
            command = ["HMGET", device.path, *names]
        else:
            command = ["MGET", *(device.path + name for name in names)]
        try:
            stored = await asyncio.to_thread(self._redis.call, *command)
        except WrongType as error:
            raise DeviceUnavailable(f"{device.path} is not a hash") from error
        except Error as error:
            raise NoConnection(error.message) from error
        if not isinstance(stored, list) or len(stored) != len(points):
            raise NoConnection("invalid response")
        if all(value is None for value in stored):
            raise DeviceUnavailable(f"Redis has no field of {device.name}")
        return {name: point.address.decode(value) for (name, point), value in zip(points.items(), stored, strict=True)}

    async def close(self) -> None:
        self._redis.close()


class RedisDriver(Driver[RedisValue]):
    """See `Driver`. The address supplies what a `Device` lacks: the credentials, the database and the TLS options."""

    default_port = DEFAULT_PORT

    def __init__(self, address: Address) -> None:
        self._address = address

    def point(self, address: str, options: Mapping[str, Any]) -> Point[RedisValue]:
        return parse_point(address)

    def line(self, device: Device) -> Hashable:
        return device.host, device.port

    async def connect(self, device: Device) -> RedisSession:
        redis = RedisConnection(self._address, device.timeout_s)
        return RedisSession(redis, reads_hashes=HASH in self._address.options)


def create_source(route: Route) -> PolledSource:
    """The constructor of polled Redis sources."""
    address, driver = route.source, RedisDriver(route.source)
    options = {name: text for name, text in address.options.items() if name in POLLER_OPTIONS}
    (template,) = resolve_stage(driver, address._replace(options=options), route.spec, route.stage_name).checked()
    devices = []
    for key in polled_keys(address):
        name = options.get("name") or device_name(key) or route.stage_name
        devices.append(template._replace(device=replace(template.device, name=name, path=key)))
    return PolledSource(route, driver, devices)
