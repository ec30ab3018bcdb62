"""When the loop crashes, each matching record still belongs to exactly one run or remains pending."""

from headworks.core.scheduling import data_triggers
from headworks.model.scheduling.trigger_input import WatchedInput
from support import promises, simulated_topic, sizes

SEEDS = sizes.seeds(sizes.SIMULATIONS // 10)


def broken(seed: int) -> list[str]:
    machine, topic = simulated_topic.machine(seed, deaths_per_call=0.02)
    machine.live()
    return [*promises.always(machine), *topic.account(machine)]


def test_each_record_is_in_exactly_one_run_wherever_the_loop_dies() -> None:
    bad = {seed: violations for seed in SEEDS if (violations := broken(seed))}
    assert not bad, f"{len(bad)} of {len(SEEDS)} seeds; the first: {next(iter(bad.items()))}"


def test_the_checker_detects_lost_positions(monkeypatch) -> None:  # type: ignore[no-untyped-def]
    """The faulty loop persists its matches, but not its read position."""
    right = data_triggers.updated_input

    def forgetful(event, watched, now) -> WatchedInput:  # type: ignore[no-untyped-def]
        after = right(event, watched, now)
        return WatchedInput(watched.places or after.places, after.pending, after.last_at, after.silent)

    monkeypatch.setattr(data_triggers, "updated_input", forgetful)
    assert any(broken(seed) for seed in range(6))
