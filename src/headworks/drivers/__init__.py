"""The public interface for drivers of polled protocols. See docs/devices/drivers.md, and `testing.py` for tests."""

from headworks.connector_api.polling.driver import (
    Bad,
    Device,
    DeviceUnavailable,
    Driver,
    DriverOption,
    NoConnection,
    Point,
    Result,
    Session,
    Suspect,
    Value,
)

__all__ = [
    "Bad",
    "Device",
    "DeviceUnavailable",
    "Driver",
    "DriverOption",
    "NoConnection",
    "Point",
    "Result",
    "Session",
    "Suspect",
    "Value",
]
