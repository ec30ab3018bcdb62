"""Loads and validates configuration files, reporting all errors at once with their locations.

    load(paths, checks=Checks.here(home))  → Loaded: spec, origins, files and warnings; raises ConfigError
    validate(paths, checks=…)              → the errors, empty if the configuration is valid
    plan(old, new)                         → Plan: the change to each unit and its reason
    expand_unit(spec, facts)               → Launch: arguments, environment and working directory of a run
    explain("services.*.restart.policy")   → documentation of a key
    json_schema()                          → JSON Schema for editors
    platform_name(path)                    → the platform name, without validating the file

Exports are imported lazily, so that commands such as `hw ps` do not load pydantic.

Read next: `loading.py`.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from headworks.config.building.host_checks import Checks
    from headworks.config.loading import Loaded, load, validate
    from headworks.config.planning import Change, Plan, plan
    from headworks.config.reading.diagnostics import ConfigError, Diagnostic, errors_of, render
    from headworks.config.reading.platform_name import platform_name
    from headworks.config.run_environment import Account, Launch, RunFacts, expand_unit
    from headworks.config.schema.describe import explain, json_schema, settings

__all__ = [
    "Account",
    "Change",
    "Checks",
    "ConfigError",
    "Diagnostic",
    "Launch",
    "Loaded",
    "Plan",
    "RunFacts",
    "errors_of",
    "expand_unit",
    "explain",
    "json_schema",
    "load",
    "plan",
    "platform_name",
    "render",
    "settings",
    "validate",
]  # fmt: skip

_EXPORTS = {
    "schema.describe": ("explain", "json_schema", "settings"),
    "run_environment": ("RunFacts", "Launch", "Account", "expand_unit"),
    "loading": ("Loaded", "load", "validate"),
    "building.host_checks": ("Checks",),
    "reading.diagnostics": ("Diagnostic", "ConfigError", "errors_of", "render"),
    "reading.platform_name": ("platform_name",),
    "planning": ("Change", "Plan", "plan"),
}
_MODULE_OF = {name: module for module, names in _EXPORTS.items() for name in names}


def __getattr__(name: str) -> Any:
    module = _MODULE_OF.get(name)
    if module is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(importlib.import_module(f"{__name__}.{module}"), name)
    globals()[name] = value  # later accesses bypass this function
    return value
