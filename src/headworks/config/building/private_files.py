"""Validates references to passwords, whose values never become part of the configuration.

Read next: `pem_files.py`, for certificates and keys.
"""

from pathlib import Path

from headworks.config.building.declared import Declared
from headworks.config.building.host_checks import Checks
from headworks.config.reading.variables import Reference, VariableError, parse
from headworks.config.secrets import private_problem, secret_hint, secret_problem


def secret_reference(declared: Declared, text: str, at: tuple[str, ...], checks: Checks, example: str) -> str:
    """Validate and return a `${secret:…}` or `${file:…}` reference. A literal password is rejected and not returned.

    `example` is a file name for the hint.
    """
    resolved = declared.text(text, *at, secrets=True)
    try:
        parts = parse(resolved)
    except VariableError:  # already reported by `declared.text`
        return ""
    ref = parts[0] if len(parts) == 1 else None
    if not isinstance(ref, Reference) or ref.kind not in ("secret", "file") or ref.default is not None:
        hint = f'store it in a file with mode 0600 and write "${{file:{example}}}"'
        declared.refuse(at, "a literal password is not allowed because the configuration is stored and displayed", hint)
        return ""
    if ref.kind == "file":
        problem = private_problem(Path(ref.name)) if checks.machine else ""
        hint = (
            f"chmod 600 {ref.name}" if problem.startswith("other") else "create the file with only the password in it"
        )
    else:
        problem = (
            secret_problem(checks.home, ref.name)
            if checks.home is not None and ref.name not in checks.pending_secrets
            else ""
        )
        hint = secret_hint(checks.home, ref.name) if checks.home is not None else ""
    if problem:
        declared.refuse(at, problem, hint)
    return resolved
