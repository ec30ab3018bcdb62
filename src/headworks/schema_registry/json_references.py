"""Bundles a JSON Schema and the schemas that it references into one document. Pure.

`$ref` holds the name of a reference, or a URL that resolves to that name against the schema's `$id`:

    {"$id": "http://shop/order.json", "properties": {"to": {"$ref": "address.json"}}}
    references: [{"name": "http://shop/address.json", "subject": "address", "version": 1}]

Only validation and compatibility checks need the bundle. Clients get each schema as it was registered.
"""

from collections.abc import Mapping
from typing import Any
from urllib.parse import urldefrag, urljoin

USED = "hw-used"  # the key that holds the referenced schemas; not a JSON Schema keyword


class UnknownReference(Exception):
    """A `$ref` that matches none of the schema's references."""


class Bundle:
    """Collects schemas into one document. `used` maps the name of each reference to its JSON pointer."""

    def __init__(self) -> None:
        self._parts = dict[str, Any]()

    def add(self, content: Any, used: Mapping[str, str]) -> str:
        """Add a referenced schema, and return its JSON pointer."""
        pointer = f"/{USED}/{len(self._parts)}"
        self._parts[pointer.rpartition("/")[2]] = _moved(content, _Places(content, used, pointer))
        return pointer

    def whole(self, content: Any, used: Mapping[str, str]) -> Any:
        """The root schema with all added schemas embedded."""
        root = _moved(content, _Places(content, used, ""))
        return {**root, USED: self._parts} if isinstance(root, dict) and self._parts else root


class _Places:
    """Resolves the `$ref`s of one schema. `own` is that schema's JSON pointer."""

    def __init__(self, content: Any, used: Mapping[str, str], own: str) -> None:
        id = content.get("$id", "") if isinstance(content, dict) else ""
        self._base = urldefrag(id).url if isinstance(id, str) else ""
        self._known = {urljoin(self._base, name): pointer for name, pointer in used.items()}
        self._known[self._base] = own

    def of(self, reference: str) -> str:
        """Rewrite a reference to point into the bundle."""
        address, fragment = urldefrag(reference)
        address = urljoin(self._base, address) if address else self._base
        if fragment and not fragment.startswith("/"):  # a named anchor
            return f"#{fragment}"
        if address not in self._known:
            raise UnknownReference(reference)
        return f"#{self._known[address]}{fragment}"


def _moved(node: Any, places: _Places) -> Any:
    if isinstance(node, list):
        return [_moved(child, places) for child in node]
    if not isinstance(node, dict):
        return node
    rewritten = {key: _moved(child, places) for key, child in node.items()}
    if isinstance(node.get("$ref"), str):
        rewritten["$ref"] = places.of(node["$ref"])
    if isinstance(id := node.get("$id"), str) and not id.startswith("#"):  # it would change the base URI
        del rewritten["$id"]
    return rewritten
