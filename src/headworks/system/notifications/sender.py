"""The former name of `system/alarms/sender.py`."""

from headworks.system.alarms.sender import Sender, ping, takes_digests

__all__ = ["Sender", "ping", "takes_digests"]
