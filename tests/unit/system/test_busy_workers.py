"""A background worker counts as busy from its wake-up until a turn succeeds. `support.background` relies on this."""

import asyncio

from headworks.system.loop.tasks import busy_workers, repeat
from support.waiting import until


def test_a_worker_is_busy_until_it_has_no_work_left():
    async def scenario():
        wake = asyncio.Event()
        outcomes = asyncio.Queue()

        async def turn():
            outcome = await outcomes.get()
            if isinstance(outcome, OSError):
                raise outcome
            return outcome

        async def is_busy_after(outcome):
            outcomes.put_nowait(outcome)
            await until(outcomes.empty)
            return turn.__qualname__ in busy_workers()

        task = asyncio.create_task(repeat(turn, wake))
        assert await is_busy_after(0.0), "it continues at once"
        assert not await is_busy_after(3600.0)
        wake.set()
        assert turn.__qualname__ in busy_workers(), "it has not started its turn yet"
        assert await is_busy_after(OSError("disk full")), "it will retry"
        task.cancel()
        await asyncio.wait([task])
        assert turn.__qualname__ not in busy_workers()

    asyncio.run(scenario())
