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

lazy from headworks.config.building.host_checks import Checks
lazy from headworks.config.loading import Loaded, load, validate
lazy from headworks.config.planning import Change, Plan, plan
lazy from headworks.config.reading.diagnostics import ConfigError, Diagnostic, errors_of, render
lazy from headworks.config.reading.platform_name import platform_name
lazy from headworks.config.run_environment import Account, Launch, RunFacts, expand_unit
lazy from headworks.config.schema.describe import explain, json_schema, settings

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
