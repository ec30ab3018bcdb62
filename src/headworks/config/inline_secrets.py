"""Hides the passwords that were written into a configuration, wherever `hw` quotes or displays it. Pure.

References such as `${secret:NAME}` stay visible. `secret_rules.py` decides what a password is.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from headworks.config import secret_rules
from headworks.foundation.redact import MARK, SECRET_CHARS_MIN
from headworks.foundation.regexes import regex

_REFERENCE = regex(r"\$\{[^}]*\}?")
# The second form has delimiters that should have been percent-encoded. NUL stands for a reference.
_URL_PASSWORD = regex(r"""://(?P<user>[^\s/:@]*):(?P<secret>[^\s/?#"']+|(?:(?!://)[^\s@"'])+(?:@[^\s/?#@"']*)*)@""")
_PORT = regex(r"([\d\0]+)[/?#]")
_PLAIN_HOST = regex(r"localhost|\d+(?:\.\d+){3}")
_OPTION_VALUE = regex(r"[?#][^@]*=")
_CHAT_WEBHOOK = regex(r"(?:hooks\.slack\.com/\w+|/api/webhooks|/webhookb2)/([\w@/-]+)")
_ORDINARY_OPTION = regex(r"_ur[il]=|credentials=aws\b")  # `token_url` is no token
_YAML_PAIR = regex(r"""(?<![\w./-])["']?(\w[\w.-]{0,63})["']?:[ \t]+(?="([^"]*)|'([^']*)|([^\s{\[].*))""")
_LIST_OPTION = regex(r"""--?(\w[\w.-]{0,63})["']?,\s*["']?([^\s,\]"'-][^\s,\]"']*)""")
_NOT_A_VALUE = regex(r"(?:^|[_.-])(?:url|uri|file|dir|path|id|secrets|credentials)$", re.IGNORECASE)
_KEYWORDS = frozenset({"generate", "|", ">", "|-", ">-"})


def mask_line(line: str) -> tuple[str, list[str]]:
    """Return a line of YAML with asterisks for its secrets, so that columns still match, and those secrets."""
    spans = [*_spans_in_value(line), *_spans_in_yaml(line)]
    masked = line
    for start, end in spans:
        masked = masked[:start] + "*" * (end - start) + masked[end:]
    return masked, [line[start:end] for start, end in spans]


def mask_message(message: str, secrets: list[str]) -> str:
    """Hide the secrets of a line where a message about it quotes them."""
    for secret in sorted(secrets, key=len, reverse=True):
        if len(secret) >= SECRET_CHARS_MIN:
            # A password such as `password` must not garble the words of the message.
            pattern = rf"(?<=[`:='\"]){secret}(?!\w)" if secret.isalpha() else re.escape(secret)
            message = re.sub(pattern, "***", message)
    return message


@lru_cache(maxsize=1024)  # most values recur in every unit
def mask_value(name: str, value: str) -> str:
    """Hide the secrets in the value of a setting or variable."""
    if _is_password(name, value):
        return MARK
    for start, end in reversed(_merged(list(_spans_in_value(value)))):
        value = value[:start] + MARK + value[end:]
    return value


def mask_settings(settings: Any, name: str = "") -> Any:
    """Hide the secrets in the JSON form of a spec."""
    if isinstance(settings, dict):
        has_user_keys = name in ("env", "vars", "headers", "options")
        return {
            key: mask_settings(value, key if has_user_keys or not isinstance(value, str) else "")
            for key, value in settings.items()
        }
    if isinstance(settings, list):
        words = ["", *(item if isinstance(item, str) and item.startswith("-") else "" for item in settings)]
        return [mask_settings(item, option.lstrip("-")) for option, item in zip(words, settings, strict=False)]
    return mask_value(name, settings) if isinstance(settings, str) else settings


def has_literal_password(address: str) -> bool:
    """Whether an address has a password or token that is not a reference."""
    return any(_spans_in_value(address))


def _spans_in_value(text: str) -> Iterator[tuple[int, int]]:
    literal = _REFERENCE.sub(lambda match: "\0" * len(match[0]), text)
    for match in _URL_PASSWORD.finditer(literal):
        if match["secret"].strip("\0") and not _is_host_and_port(match["user"], match["secret"]):
            yield match.span("secret")
    yield from (match.span(1) for match in _CHAT_WEBHOOK.finditer(literal))
    for secret in set(secret_rules.in_text(_ORDINARY_OPTION.sub(" ", _REFERENCE.sub("${}", text)))):
        if value := re.escape(secret.rstrip(",]}")):
            yield from (match.span() for match in re.finditer(rf"""(?<=[= "']){value}(?!\w)""", literal))
    for match in _LIST_OPTION.finditer(text):
        if _is_password(match[1], match[2]):
            yield match.span(2)


def _is_host_and_port(name: str, rest: str) -> bool:
    """Whether the `NAME:REST` before an `@` is clearly no login. `ann:123/x` could be one."""
    if (port := _PORT.match(rest)) is None:
        return False
    return "\0" in port[1] or bool(_PLAIN_HOST.fullmatch(name) or _OPTION_VALUE.search(rest))


def _spans_in_yaml(line: str) -> Iterator[tuple[int, int]]:
    for match in _YAML_PAIR.finditer(line):
        group = match.lastindex or 0
        value = match[group]
        if group == 4 and not value.startswith("$"):  # unquoted: it ends at a comment, or with its flow mapping's entry
            value = re.split(r"\s+#|\s*[,}]" if "{" in line[: match.start()] else r"\s+#", value)[0]
        if _is_password(match[1], value):
            yield match.start(group), match.start(group) + len(value)


def _is_password(name: str, value: str) -> bool:
    if name == "key" or _NOT_A_VALUE.search(name) or value in _KEYWORDS or "${" in value or "=" in name:
        return False
    return value in secret_rules.scan_variables({name: value})


def _merged(spans: list[tuple[int, int]]) -> list[tuple[int, int]]:
    merged: list[tuple[int, int]] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return merged
