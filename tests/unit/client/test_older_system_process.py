"""After an update of the installation, new commands talk to the system process that still runs."""

from typing import Any

from headworks.client import Answer, Client


class ClientOfOlderProcess(Client):
    """423e72b ignores `names=1`, and returns full entries."""

    def call(self, *_: Any, **__: Any) -> Answer:
        units = [("web", 1), ("web", 2), ("db", None)]
        return {"units": [{"app": "main", "name": name, "instance": number} for name, number in units]}


def test_names_are_resolved_from_the_list_of_units() -> None:
    assert ClientOfOlderProcess("home").resolve("web") == ["main/web.1", "main/web.2"]
