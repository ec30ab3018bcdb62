"""Serialises the state, with one store entry for each part that changes independently.

| key | value |
|---|---|
| `/platform/head` | the applied configuration without its units; number of the platform start |
| `/platform/alerts` | all open `Alert`s, by subject |
| `/platform/alert-controls` | `AlertControls`: silences and retired devices |
| `/app/<app>/specs/<unit>` | `UnitSpec` |
| `/app/<app>/armed/<unit>` | `TriggerState` |
| `/app/<app>/processes/<instance>` | `Instance`: desired state, actual state and runs |
| `/app/<app>/previous/<unit>/<digest>` | `PreviousSpec`: an earlier spec of a unit, while an instance uses it |
| `/app/<app>/retired/<instance>` | last run number of a removed instance |
| `/app/<app>/releases/<number>` | `Release` of a deployed app |
| `/app/<app>/upgrade/state` | `Deployment`: the current release and any upgrade in progress |
| `/request/<id>` | `Request` |

Other entries below `/app` are views of the state: `system/processes/app_tree.py`.

Values are JSON (msgspec). Fields that are missing from an older entry take their defaults.
"""

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from headworks.model.alarms.alerts import Alert
from headworks.model.alarms.controls import AlertControls
from headworks.model.keys import ALERT_CONTROLS_KEY, ALERTS_KEY, PLATFORM_KEY, request_in, split_app_key
from headworks.model.releases.releases import Deployment, Release
from headworks.model.specs import (
    PlatformSpec,
    UnitSpec,
)
from headworks.model.state import Instance, PreviousSpec, Request, State, TriggerState


def _encode_head(state: State) -> bytes:
    """The fields of `PlatformSpec` other than the units, if a configuration was applied, and the platform start."""
    settings = {} if state.spec is None else msgspec.structs.asdict(state.spec)
    settings.pop("units", None)
    return msgspec.json.encode({"platform_start": state.platform_start, **settings})


def encode_entry(state: State, key: str) -> bytes | None:
    """Encode the value for `key`. None means that the entry must be deleted."""
    if key == PLATFORM_KEY:
        return _encode_head(state)
    if key == ALERTS_KEY:
        return msgspec.json.encode(state.alerts) if state.alerts else None
    if key == ALERT_CONTROLS_KEY:
        return msgspec.json.encode(state.alert_controls) if state.alert_controls != AlertControls() else None
    if request := request_in(key):
        value: Any = state.requests.get(request)
    else:
        section, name = split_app_key(key)
        sections: dict[str, Mapping[str, Any]] = {
            "specs": state.spec.units if state.spec is not None else {},
            "armed": state.trigger_states,
            "processes": state.instances,
            "retired": state.retired,
            "releases": state.releases,
            "upgrade": {f"{app}/state": deployment for app, deployment in state.deployments.items()},
        }
        if section == "previous":
            unit, _, digest = name.rpartition("/")
            value = state.previous.get(unit, {}).get(digest)
        else:
            value = sections[section].get(name)
    return None if value is None else msgspec.json.encode(value)


def decode_state(entries: Iterable[tuple[str, bytes]]) -> State:
    """Rebuild the state from store entries. Unknown keys are ignored."""
    state = State()
    head: dict[str, Any] = {}
    units: dict[str, UnitSpec] = {}
    for key, value in entries:
        if key == PLATFORM_KEY:
            head = msgspec.json.decode(value, type=dict[str, Any])
        elif key == ALERTS_KEY:
            state.alerts = msgspec.json.decode(value, type=dict[str, Alert])
        elif key == ALERT_CONTROLS_KEY:
            state.alert_controls = msgspec.json.decode(value, type=AlertControls)
        elif request_in(key):
            request = msgspec.json.decode(value, type=Request)
            state.requests[request.id] = request
        else:
            _read_entry(state, units, split_app_key(key), value)
    state.platform_start = msgspec.convert(head.get("platform_start", 0), int)
    if head.get("name") is not None or units:  # `system/startup/store_repair.py` replaces a damaged head
        settings = msgspec.convert(head | {"name": head.get("name") or "", "units": {}}, PlatformSpec)
        state.spec = msgspec.structs.replace(settings, units=units)
    return state


def _read_entry(state: State, units: dict[str, UnitSpec], key_parts: tuple[str, str], value: bytes) -> None:
    section, name = key_parts
    if section == "specs":
        spec = msgspec.json.decode(value, type=UnitSpec)
        units[spec.full_name] = spec
    elif section == "armed":
        trigger_state = msgspec.json.decode(value, type=TriggerState)
        state.trigger_states[trigger_state.unit] = trigger_state
    elif section == "processes":
        instance = msgspec.json.decode(value, type=Instance)
        state.instances[instance.name] = instance
    elif section == "previous":
        unit, _, digest = name.rpartition("/")
        state.previous.setdefault(unit, {})[digest] = msgspec.json.decode(value, type=PreviousSpec)
    elif section == "retired":
        state.retired[name] = msgspec.json.decode(value, type=int)
    elif section == "releases":
        release = msgspec.json.decode(value, type=Release)
        state.releases[release.id] = release
    elif section == "upgrade" and name.endswith("/state"):
        deployment = msgspec.json.decode(value, type=Deployment)
        state.deployments[deployment.app] = deployment
