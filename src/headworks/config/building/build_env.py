"""`build_env:` of an app. Variables are resolved at load time; secrets are read for each build and never stored."""

from collections.abc import Mapping

from headworks.config.building.build import checked_env
from headworks.config.building.declared import Declared
from headworks.config.building.host_checks import Checks
from headworks.config.reading.variables import Reference, VariableError, describe, expand
from headworks.config.secrets import read_secret, secret_hint, secret_problem
from headworks.errors import Refused

KEY = "build_env"


def resolve_build_env(declared: Declared, env: Mapping[str, str], checks: Checks) -> dict[str, str]:
    """Validate the variables. Only `${secret:NAME}` remains unexpanded in the result."""

    def check(ref: Reference) -> str | None:
        if ref.kind != "secret":
            raise VariableError(f"{describe(ref)} is not available in builds", "use a constant or `${secret:NAME}`")
        is_required = ref.default is None and ref.name not in checks.pending_secrets
        if is_required and checks.home is not None and (problem := secret_problem(checks.home, ref.name)):
            raise VariableError(problem, secret_hint(checks.home, ref.name))
        return ""

    errors = len(declared.context.report.errors)
    resolved = checked_env(declared, KEY, env)
    for name, text in resolved.items() if len(declared.context.report.errors) == errors else ():
        try:
            expand(text, check)
        except VariableError as error:
            declared.refuse((KEY, name), error.message, error.hint)
    return resolved


def expand_build_env(home: str, env: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Return the final variables, and the secret values to redact. Raises Refused."""
    secrets: list[str] = []

    def read(ref: Reference) -> str | None:
        if value := read_secret(home, ref.name):
            secrets.append(value)
        return value

    try:
        return {name: expand(text, read) for name, text in env.items()}, secrets
    except VariableError as error:
        raise Refused(f"cannot build: {error.message}", hint=error.hint) from None


def offline_build_env(home: str, env: Mapping[str, str], own: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Like `expand_build_env`, but a variable whose secret is missing has its value in `own`, or stays unset."""
    variables, secrets = dict[str, str](), list[str]()
    for name, text in env.items():
        try:
            expanded, values = expand_build_env(home, {name: text})
        except Refused:
            expanded = {name: own[name]} if own.get(name) else {}
            values = list(expanded.values())
        variables |= expanded
        secrets += values
    return variables, secrets
