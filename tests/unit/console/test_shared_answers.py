"""Concurrent identical requests from tabs share a response, which is never older than the request."""

import asyncio
import threading
from typing import Any

from headworks.client import Client
from headworks.console.platform_calls import SharedAnswers


class SlowPlatform(Client):
    """Responds with the request number once it is released."""

    def __init__(self) -> None:
        super().__init__("/")
        self.calls = 0
        self.may_answer = threading.Semaphore(0)

    def exchange(self, *_: Any, **__: Any) -> tuple[int, bytes]:
        self.calls += 1
        number = self.calls
        assert self.may_answer.acquire(timeout=60)
        return 200, b"%d" % number


def test_requests_share_only_a_response_started_after_them() -> None:
    async def scenario() -> None:
        platform = SlowPlatform()
        answers = SharedAnswers(platform)
        first = asyncio.create_task(answers.get("/v1/problems"))
        async with asyncio.timeout(60):
            while not platform.calls:
                await asyncio.sleep(0.001)
            later = [asyncio.create_task(answers.get("/v1/problems")) for _ in range(20)]
            await asyncio.sleep(0)
            platform.may_answer.release()
            assert await first == (200, b"1")
            platform.may_answer.release()
            assert set(await asyncio.gather(*later)) == {(200, b"2")}
        assert platform.calls == 2

    asyncio.run(scenario())
