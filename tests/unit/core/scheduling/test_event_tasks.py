"""Which units cause events that start no task (core/scheduling/data_triggers.py)."""

from headworks.core.scheduling.data_triggers import event_tasks
from headworks.model.scheduling.triggers import After, Data, OnStart, Trigger
from headworks.model.specs import UnitSpec


def units(**triggers: tuple[Trigger, ...]) -> dict[str, UnitSpec]:
    return {
        f"main/{name}": UnitSpec("main", name, "task", ("true",), "/", triggers=triggers[name]) for name in triggers
    }


def test_events_of_alert_tasks_and_their_exclusive_followers_trigger_nothing() -> None:
    tasks = event_tasks(
        units(
            load=(),
            alert=(Data(topic="events", where="value.kind"),),
            other=(Data(topic="readings"),),
            note=(OnStart(), After({"main/alert": "completed"})),
            after_note=(After({"main/note": "failed", "main/load": "failed"}, any=True),),
            both=(After({"main/alert": "completed", "main/load": "completed"}),),
        )
    )
    assert tasks == {"main/alert", "main/note", "main/after_note"}
    assert event_tasks(units(load=(), other=(Data(topic="readings"),))) == frozenset()
