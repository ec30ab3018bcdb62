"""Redacts secrets from everything that is sent to browsers, including unit output."""

import asyncio

import msgspec

from headworks.client import Client
from headworks.client.store_file import stored_units
from headworks.config.known_secrets import KnownSecrets
from headworks.foundation.redact import Redactor


class SecretFilter:
    """Redacts the secrets of one home."""

    def __init__(self, client: Client) -> None:
        self._secrets = KnownSecrets(client.home, lambda: stored_units(client.home))

    async def refresh(self) -> Redactor:
        """Reload the secrets, unless they are fresh. Call this before the other methods."""
        return self._secrets.latest if self._secrets.is_fresh else await asyncio.to_thread(self._secrets.redactor)

    @property
    def _redactor(self) -> Redactor:
        return self._secrets.latest

    def text(self, text: str) -> str:
        """Redact known secrets in a string."""
        return self._redactor.known(text)

    def body(self, body: bytes) -> bytes:
        """Redact known secrets in a JSON response."""
        if not self._redactor.has_known(body.decode("utf-8", "replace")):
            return body
        return msgspec.json.encode(self._redactor.cleaned_response(msgspec.json.decode(body)))
