"""Gives each test in this directory its own boot process."""

from collections.abc import Iterator

import pytest

from support.boot import Node, a_node


@pytest.fixture
def node() -> Iterator[Node]:
    with a_node() as node:
        yield node
