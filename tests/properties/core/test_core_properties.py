"""Invariants of the core: decisions converge, duplicate events are harmless, and state survives a restart."""

from hypothesis import given, settings
from hypothesis import strategies as st

from headworks.core.apply_config import with_derived
from headworks.core.decide import decide
from headworks.core.fold import fold
from headworks.core.turn import step
from headworks.model import codec
from headworks.model import events as e
from headworks.model.keys import PLATFORM_KEY, instance_key, request_key, spec_key, trigger_state_key
from headworks.model.state import Now, State
from support import workloads
from support.simulated import SimulatedIO, TheEnd

SEEDS = st.integers(0, 1_000_000)


def grown(seed: int, calls: int) -> State:
    """Return the state after this many turns of a simulated platform."""
    machine = workloads.machine(seed, deaths_per_call=0.0)
    state = State()
    io = SimulatedIO(machine, state)
    machine.mail = [machine.seen()]
    for _ in range(calls):
        waiting = io.wait(None)
        try:
            waiting.send(None)
        except StopIteration as answer:
            events = answer.value
        except TheEnd:
            break
        turn = step(state, events, io.now())
        for key in turn.writes:
            value = codec.encode_entry(turn.state, key)
            machine.store.pop(key, None) if value is None else machine.store.update({key: value})
        io.publish(turn)
        io.perform(turn)
        state = turn.state
    return state


@settings(max_examples=75, deadline=None)
@given(SEEDS, st.integers(1, 60))
def test_deciding_is_idempotent(seed: int, calls: int) -> None:
    state = grown(seed, calls)
    at = max([instance.since_at for instance in state.instances.values()], default=0.0)
    now = Now(at, at)  # no time has passed since the newest change
    everything = {*state.instances, *(f"@{unit}" for unit in state.trigger_states)}
    draft = fold(state, [], now)
    draft.touched = everything.copy()
    decide(draft, now)
    draft.touched = everything
    assert decide(draft, now) == []


@settings(max_examples=75, deadline=None)
@given(SEEDS, st.integers(1, 60))
def test_a_state_survives_serialization(seed: int, calls: int) -> None:
    state = grown(seed, calls)
    keys = [PLATFORM_KEY, *map(instance_key, state.instances), *map(trigger_state_key, state.trigger_states)]
    keys += [*map(request_key, state.requests), *map(spec_key, state.spec.units if state.spec else ())]
    read = codec.decode_state((key, codec.encode_entry(state, key) or b"") for key in keys)
    back = with_derived(read)
    assert (back.spec, back.instances) == (state.spec, state.instances)
    assert (back.trigger_states, back.requests) == (state.trigger_states, state.requests)
    assert (back.platform_start, back.index) == (state.platform_start, state.index)


@settings(max_examples=75, deadline=None)
@given(SEEDS, st.integers(1, 60), st.data())
def test_duplicate_events_are_idempotent(seed: int, calls: int, data: st.DataObject) -> None:
    state = grown(seed, calls)
    runs = [instance.run.id for instance in state.instances.values() if instance.run is not None]
    if not runs:
        return
    run = data.draw(st.sampled_from(runs))
    ended = e.RunEnded(run, e.Exit(code=1), 3.0)
    event = data.draw(st.sampled_from([e.RunStarted(run, 7, 1.0), e.RunReady(run), ended]))
    now = Now(2_000_000.0, 2_000_000.0)
    once = fold(state, [event], now)
    twice = fold(once, [event], now)
    assert (twice.instances, twice.trigger_states) == (once.instances, once.trigger_states)
    assert (twice.requests, twice.events) == (once.requests, [])
