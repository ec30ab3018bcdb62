"""Parses the input of `hw secret sync`. Errors never quote it, because any part may be a secret."""

import json
import re
from typing import Any

from headworks.config.reading.variables import SECRET_NAME
from headworks.config.secret_files import check_name, check_value
from headworks.errors import Refused

INPUT_BYTES_MAX, SECRETS_MAX = 16 << 20, 1000
_FORMAT = 'pass a JSON object of strings, such as {"db-password": "…"}; nothing was changed'


def parse_secrets(data: bytes) -> dict[str, str]:
    """The values of a JSON object, by name. Raises Refused."""
    if len(data) > INPUT_BYTES_MAX:
        raise _refusal(f"it is larger than {INPUT_BYTES_MAX >> 20} MiB")
    try:
        document = json.loads(data, object_pairs_hook=_unique, parse_int=str, parse_float=str)
    except json.JSONDecodeError as error:
        raise _refusal(f"line {error.lineno} is not valid JSON" if data.strip() else "it is empty") from None
    except UnicodeDecodeError, RecursionError:
        raise _refusal("it is not valid JSON") from None
    if not isinstance(document, dict) or len(document) > SECRETS_MAX:
        raise _refusal(f"it is not an object with at most {SECRETS_MAX:,} entries")
    for number, (name, value) in enumerate(document.items(), 1):
        if not SECRET_NAME.fullmatch(name):
            raise _refusal(f"entry {number} has an invalid name")
        check_name(name)
        if not isinstance(value, str):
            raise _refusal(f"the value of {name} is not a string")
        if re.match(r"ENC\[\w+,data:", value):
            raise _refusal(f"the value of {name} is still encrypted")
        check_value(name, value)
    return document


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(entries := dict(pairs)) < len(pairs):
        raise _refusal("it has a name twice")
    return entries


def _refusal(reason: str) -> Refused:
    return Refused(f"cannot read secrets from stdin: {reason}", hint=_FORMAT)
