"""The settings that distinguish the installations of one source. Read next: `config/installation.py`."""

from msgspec import Struct


class Installation(Struct, frozen=True, omit_defaults=True):
    """The settings of a deployed app that are not in its files. Each release records them."""

    app: str
    source: str = ""  # the `app:` of its app.yaml, if that is another name
    vars: dict[str, str] = {}  # override those of app.yaml

    @property
    def is_plain(self) -> bool:
        """Whether the files alone describe the app."""
        return not self.source and not self.vars
