"""Sources that are closed at the end of a test."""

from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest

from support.opcua import NAMESPACE
from support.opcua_reader import RUNTIME, Read, Reader


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> Iterator[Read]:
    monkeypatch.setattr(f"{RUNTIME}.subscription.BACKOFF_S_MAX", 0.5)
    with ExitStack() as cleanup:

        def reader(
            port: int, options: str = "", login: str = "", tags: str = "", *, every: str = "50ms", **fields: str
        ) -> Reader:
            created = Reader(
                f"opc.tcp://{login}127.0.0.1:{port}?namespace={NAMESPACE}&every={every}{options}", fields, tags
            )
            cleanup.enter_context(closing(created.source))
            return created

        yield reader
