"""Lease renewal during a store outage, in simulated time. contracts/store/test_leases.py uses real stores."""

import asyncio

import pytest

from headworks.errors import Denied, Unavailable
from headworks.store import Lease
from headworks.store.kept_lease import KeptLease, boottime
from headworks.store.types import KeepAlive
from support.simulated_nodes import simulated_time
from support.store_memory import Memory

TTL_S = 12.0


class Troubled(Memory):
    """Heartbeats fail with `error`. With `is_late` they succeed, but respond after ten seconds."""

    error, is_late, beats = None, False, 0

    async def lease(self, request):
        if not isinstance(request, KeepAlive):
            return await super().lease(request)
        self.beats += 1
        if self.error:
            raise self.error
        answer = await super().lease(request)
        await asyncio.sleep(10 if self.is_late else 0)
        return answer


@pytest.fixture
def run():
    with simulated_time() as loop:
        yield loop.run_until_complete


def test_a_lease_survives_a_store_outage_of_two_heartbeats(run):
    async def story():
        engine = Troubled()
        lease = await Lease.grant(engine, TTL_S)
        engine.error = Unavailable("away")
        await asyncio.sleep(9.5)
        engine.error = None
        await asyncio.sleep(3 * TTL_S)
        assert lease.is_alive()
        await lease.revoke()

    run(story())


@pytest.mark.parametrize(("error", "is_repeated"), [(Unavailable("away"), True), (Denied("no"), False)])
def test_an_unrenewed_lease_is_lost_at_nine_tenths_of_its_ttl(run, error, is_repeated):
    async def story():
        engine, began_at = Troubled(), boottime()
        lease, engine.error = await Lease.grant(engine, TTL_S), error
        await lease.lost.wait()
        assert boottime() - began_at == pytest.approx(0.9 * TTL_S)
        assert (engine.beats > 1) == is_repeated

    run(story())


def test_a_late_response_does_not_renew_a_lost_lease(run):
    async def story():
        engine = Troubled()
        lease, engine.is_late = await Lease.grant(engine, TTL_S, keep=False), True
        deadline = lease.deadline()
        await asyncio.sleep(5)
        await lease.keep_alive()
        assert (lease.is_alive(), lease.deadline()) == (False, deadline)

    run(story())


def test_a_heartbeat_counts_from_its_send_time_and_only_if_its_check_passes(run):
    async def refuse():
        raise Unavailable("restored")

    async def story():
        engine, began_at = Troubled(), boottime()
        lease = await KeptLease.grant(engine, TTL_S, 1.0)
        await anext(lease.beats(refuse))
        assert (lease.until - began_at, lease.trouble) == (pytest.approx(TTL_S - 1), "restored")
        engine.is_late, sent_at = True, boottime()
        await lease.renew()
        assert (lease.until - sent_at, lease.trouble) == (pytest.approx(TTL_S - 1), "")

    run(story())
