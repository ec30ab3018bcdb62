"""Decides whether a unit's run may write to a device. Pure.

People and remote programs need the role `controller`, which the endpoint declares. A unit that runs as the platform's
user needs no grant and reports its run itself, so these rules prevent mistakes but do not contain hostile code.
"""

from headworks.model.state import Now, Run
from headworks.names import app_of

LATE_S_MAX = 60.0


def lateness_refusal(run: Run | None, now: Now) -> str:
    """The reason why a run may not write at all, or an empty string. `run` is None if it has ended."""
    if run is None:
        return "the run that requested it has ended"
    if run.nominal_at is None:
        return ""
    started_at = run.intended_at if run.started_at is None else run.started_at
    running_s = now.steady - started_at  # excludes a suspend, which therefore counts as lateness
    late_s = now.wall - running_s - run.nominal_at
    if late_s <= LATE_S_MAX:
        return ""
    return f"the run started {late_s:.0f} s after its scheduled time, and the limit is {LATE_S_MAX:.0f} s"


def confining_app(run: Run) -> str:
    """The only app whose stages the run may use; empty for a unit of platform.yaml, which an administrator declared."""
    return app_of(run.id) if run.version else ""


def app_refusal(app: str, stage: str) -> str:
    """The reason why a caller that is confined to `app` may not use a stage, or an empty string."""
    if app in ("", app_of(stage)):
        return ""
    return f"a unit of the app {app} may write only through the stages of that app"
