"""Hides the secrets in the values of a plan. Plans are posted in pull requests, so doubtful parts are hidden too."""

import json
import re

from headworks.config.inline_secrets import mask_settings, mask_value
from headworks.foundation.redact import MARK, Redactor
from headworks.foundation.regexes import regex

_DESTINATION = regex(r"alerts\.(to|heartbeat|routes(\[\d+\])?\.to)")
_DESTINATION_PATH = regex(r"(https?://[^/?#\s]+[/?])([^#\s]+)")  # usually a webhook's only credential
_URL_TOKEN = regex(r"(https?://)([^\s/:@]+)(?=:?@)")
_HTTP_URL = regex(r"https?://[^\s#]+")
_URL_KEY = regex(r"([?&](?:key|sig|signature|x-amz-signature|code|auth|appid)=)([^&\s\"']+)", re.IGNORECASE)
_REFERENCE = regex(r"(\$\{[^}]*\})")


def masked(key: str, value: str | tuple[str, ...], redactor: Redactor) -> str:
    """Format the value of a key without its secrets. A list becomes words, quoted where that matters."""
    if isinstance(value, str):
        return _masked_text(key, mask_value(key.rpartition(".")[2], value), redactor)
    words = (_masked_text(key, word, redactor) for word in mask_settings(list(value)))
    return " ".join(word if word.split() == [word] else json.dumps(word, ensure_ascii=False) for word in words)


def _masked_text(key: str, text: str, redactor: Redactor) -> str:
    if "://" in text:
        text = _HTTP_URL.sub(lambda url: _URL_KEY.sub(_hide, url[0]), _URL_TOKEN.sub(_hide, text))
        if _DESTINATION.fullmatch(key):
            text = _DESTINATION_PATH.sub(_hide, text)
    return redactor.known(text)


def _hide(match: re.Match[str]) -> str:
    """Replace the second group, except for references such as `${secret:NAME}`."""
    parts = _REFERENCE.split(match[2])
    return match[1] + "".join(part if index % 2 or not part else MARK for index, part in enumerate(parts))
