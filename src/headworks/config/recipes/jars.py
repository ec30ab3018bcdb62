"""The checksum-pinned Maven artifacts of a recipe. `operations/services/maven.py` downloads them."""

import re
from typing import NamedTuple

from headworks.errors import Refused

_NAME = r"(\w[\w.-]{0,127})"
_JAR = re.compile(rf"{_NAME}:{_NAME}:{_NAME} +(\d{{1,10}}) +([0-9a-f]{{64}})", re.ASCII)


class Jar(NamedTuple):
    """An entry of `programs.jars`."""

    group: str
    artifact: str
    version: str
    size_bytes: int
    sha256: str

    @classmethod
    def parse(cls, text: str) -> Jar:
        """Raises Refused."""
        if not (match := _JAR.fullmatch(text)):
            raise Refused(f"`{text}` is not a valid jar", hint="write GROUP:ARTIFACT:VERSION SIZE SHA256")
        return cls(match[1], match[2], match[3], int(match[4]), match[5])

    @property
    def name(self) -> str:
        """The file name without its extension."""
        return f"{self.artifact}-{self.version}"

    @property
    def path(self) -> str:
        """The location in a Maven repository."""
        return f"{self.group.replace('.', '/')}/{self.artifact}/{self.version}/{self.name}.jar"
