"""The public interface for drivers of polled protocols. See docs/devices/drivers.md, and `testing.py` for tests."""

from headworks.connector_api.polling.driver import (
    Bad,
    Deadline,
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
    WriteRefused,
    WritingSession,
)

__all__ = [
    "Bad",
    "Deadline",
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
    "WriteRefused",
    "WritingSession",
]
