"""The former name of `system/alarms/sender.py`.

The importing process has `model.health` and `model.releases` loaded as plain modules. They are packages now, so the
new sender can import their submodules only if they get a search path.
"""

import os

from headworks import model
from headworks.model import health, releases

health.__path__ = [os.path.join(model.__path__[0], "health")]
releases.__path__ = [os.path.join(model.__path__[0], "releases")]

from headworks.system.alarms.sender import Sender, ping, takes_digests  # noqa: E402

__all__ = ["Sender", "ping", "takes_digests"]
