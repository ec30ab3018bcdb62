"""Routes and handlers for the subset of Confluent's REST API that clients use.

Read next: `registry.py`.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from headworks.schema_registry.registry import Outcome, Problem, Registry, schema_fields
from headworks.schema_registry.schema import KINDS, InvalidSchema, Schema
from headworks.schema_registry.topic import StoredRegistry

MODE = "READWRITE"
MISSING = {  # unsupported fields, rejected because clients would expect them to be stored
    "subjects": ("metadata", "ruleSet", "schemaTagsToAdd", "schemaTagsToRemove"),
    "config": ("alias", "compatibilityGroup", "defaultMetadata", "overrideMetadata", "defaultRuleSet",
               "overrideRuleSet"),
}  # fmt: skip


class Request:
    """One API request. The `case` clauses define the routes.

    `path` holds the decoded segments. `has_new_fields` means that the client accepts more than an ID when it registers
    a schema.
    """

    def __init__(
        self,
        method: str,
        path: Sequence[str],
        query: Mapping[str, str],
        body: Mapping[str, Any],
        *,
        has_new_fields: bool = True,
    ) -> None:
        self._method, self._path, self._query, self._body = method, tuple(path), query, body
        self._has_new_fields = has_new_fields

    def answer(self, stored: StoredRegistry) -> Any:
        """The JSON response body. Raises `Problem`."""
        if self._method == "GET":
            return self._read(stored)
        match self._method, *self._path:
            case "POST", "subjects", subject:
                return stored.read(lambda registry: self._find(registry, subject))
            case "POST", "compatibility", "subjects", subject, "versions", *version:
                return stored.read(lambda registry: self._compare(registry, subject, *version))
            case "PUT", "mode", *_:
                if self._body.get("mode") != MODE:
                    raise Problem(42204, f"Invalid mode. Only {MODE} is supported")
                return {"mode": MODE}
            case "DELETE", "mode", *_:
                return {"mode": MODE}
        return stored.write(self._change())

    # --- queries

    def _read(self, stored: StoredRegistry) -> Any:
        match self._path:
            case ():
                return {}
            case "schemas", "types":
                return list(KINDS)
            case ("contexts",):
                return ["."]
            case "mode", *_:
                return {"mode": MODE}
            case "schemas", "ids", id, *rest if id.isdecimal():
                return self._read_id(stored, int(id), rest)
            case "schemas", "guids", guid, *rest if rest in ([], ["ids"]):
                id = stored.read(lambda registry: registry.by_guid(guid))
                return [{"context": ".", "id": id}] if rest else self._read_id(stored, id, [])
            case ("schemas",):
                return stored.read(self._list_schemas)
            case ("subjects",):
                prefix = self._query.get("subjectPrefix", "")
                return self._list_filtered(stored, lambda registry, removed: registry.names(prefix, removed=removed))
            case "subjects", subject, "versions":
                return self._list_filtered(
                    stored, lambda registry, removed: registry.versions(subject, removed=removed)
                )
            case "subjects", subject, "versions", version, *rest if rest in ([], ["schema"], ["referencedby"]):
                return stored.read(lambda registry: self._read_version(registry, subject, version, rest))
            case ("config",):
                return {"compatibilityLevel": stored.read(lambda registry: registry.level())}
            case "config", subject:
                own = not self._flag("defaultToGlobal")
                return {"compatibilityLevel": stored.read(lambda registry: registry.level(subject, own=own))}
        raise _unknown()

    def _list_filtered[T](self, stored: StoredRegistry, query: Callable[[Registry, bool], list[T]]) -> list[T]:
        """List subjects or versions. The second argument of `query` selects whether soft-deleted ones are included."""
        if not self._flag("deletedOnly"):
            return self._page(stored.read(lambda registry: query(registry, self._flag("deleted"))))

        def removed(registry: Registry) -> list[T]:
            everything = query(registry, True)
            try:
                present = query(registry, False)
            except Problem:  # all are deleted
                present = []
            return [item for item in everything if item not in present]

        return self._page(stored.read(removed))

    def _page[T](self, items: list[T]) -> list[T]:
        """Apply the `offset` and `limit` parameters."""
        start, count = (self._number(name, default) for name, default in (("offset", 0), ("limit", -1)))
        return items[max(0, start) :][: count if count >= 0 else None]

    def _number(self, name: str, default: int) -> int:
        try:
            return int(self._query.get(name, default))
        except ValueError:
            raise Problem(404, f"HTTP 404 Not Found: `{name}` is not a number") from None

    def _list_schemas(self, registry: Registry) -> list[dict[str, Any]]:
        """All versions of all subjects, or the newest of each."""
        removed, versions = self._flag("deleted"), []
        for subject in registry.names(self._query.get("subjectPrefix", ""), removed=removed):
            numbers = registry.versions(subject, removed=removed)
            chosen = numbers[-1:] if self._flag("latestOnly") else numbers
            versions += [registry.described(subject, number) for number in chosen]
        return self._page(versions)

    def _read_id(self, stored: StoredRegistry, id: int, rest: Sequence[str]) -> Any:
        def known(registry: Registry) -> tuple[Schema, str]:
            return registry.by_id(id), registry.guid(id)

        try:  # IDs are immutable, so this works without the broker
            schema, guid = stored.read_known(known)
        except Problem:
            schema, guid = stored.read(known)
        if not rest:
            return {**schema_fields(schema), "guid": guid}
        if rest == ["schema"]:
            return schema.content
        uses = stored.read(lambda registry: registry.uses_of(id, removed=self._flag("deleted")))
        if rest == ["subjects"]:
            return self._page(list(dict.fromkeys(subject for subject, _ in uses)))
        if rest == ["versions"]:
            return self._page([{"subject": subject, "version": version} for subject, version in uses])
        raise _unknown()

    def _read_version(self, registry: Registry, subject: str, version: str, rest: Sequence[str]) -> Any:
        removed = self._flag("deleted")
        if rest == ["referencedby"]:
            return self._page(registry.users_of(subject, registry.number(subject, version), removed=removed))
        number = registry.number(subject, version, removed=removed)
        description = registry.described(subject, number)
        return registry.by_id(description["id"]).content if rest else description

    def _find(self, registry: Registry, subject: str) -> Any:
        removed = self._flag("deleted")
        registry.versions(subject, removed=removed)
        number = registry.find(subject, self._schema(registry), removed=removed)
        if number is None:
            raise Problem(40403, "Schema not found")
        return registry.described(subject, number)

    def _compare(self, registry: Registry, subject: str, version: str = "") -> Any:
        schema = self._schema(registry)
        try:
            _check(schema)
            existing = registry.versions(subject) if subject in registry.names() else []
            numbers = [registry.number(subject, version)] if version and (existing or version != "latest") else existing
            problems = registry.conflicts(subject, schema, numbers)
        except Problem as problem:
            if problem.code != 42201 or not self._flag("verbose"):
                raise
            problems = [problem.message]
        return {"is_compatible": not problems, **({"messages": problems} if self._flag("verbose") else {})}

    # --- changes

    def _change(self) -> Callable[[Registry], Outcome]:
        for_good = self._flag("permanent")
        missing = MISSING.get(self._path[0], ()) if self._path else ()
        if unknown := next((name for name in missing if self._body.get(name)), None):
            raise Problem(42201, f"`{unknown}` is not supported by this registry; nothing was stored")
        match self._method, *self._path:
            case "POST", "subjects", subject, "versions":
                return lambda registry: self._register(registry, subject)
            case "DELETE", "subjects", subject:
                return lambda registry: self._remove(registry, subject, for_good=for_good)
            case "DELETE", "subjects", subject, "versions", version:

                def remove(registry: Registry) -> Outcome:
                    if not for_good:
                        registry.check_present(subject, version)
                    number = registry.number(subject, version, removed=for_good)
                    return number, registry.remove(subject, [number], for_good=for_good)

                return remove
            case "PUT", "config", *chosen if len(chosen) < 2:
                level = self._body.get("compatibility") or self._body.get("compatibilityLevel")
                if not isinstance(level, str):
                    raise Problem(42203, "The string field `compatibility` is required")
                return lambda registry: ({"compatibility": level}, registry.choose_level("".join(chosen), level))
            case "DELETE", "config", *chosen if len(chosen) < 2:
                name = "".join(chosen)
                return lambda registry: (
                    {"compatibilityLevel": registry.level(name, own=bool(name))},
                    registry.choose_level(name, None),
                )
        raise _unknown()

    def _register(self, registry: Registry, subject: str) -> Outcome:
        try:
            response, records = registry.register(subject, self._schema(registry))
            return (response if self._has_new_fields else {"id": response["id"]}), records
        except InvalidSchema as error:
            raise _invalid(error) from error

    def _remove(self, registry: Registry, subject: str, *, for_good: bool) -> Outcome:
        if not for_good:
            registry.check_present(subject)
        numbers = registry.versions(subject, removed=for_good)
        if for_good and subject in registry.names():
            raise Problem(40405, f"Subject '{subject}' was not deleted first before being permanently deleted")
        return numbers, [*registry.remove(subject, numbers, for_good=for_good), *registry.forget_level(subject)]

    # --- parts of a request

    def _schema(self, registry: Registry) -> Schema:
        try:
            return registry.schema(self._body)
        except InvalidSchema as error:
            raise _invalid(error) from error
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            raise Problem(42201, "Invalid schema: a reference needs `name`, `subject` and `version`") from error

    def _flag(self, name: str) -> bool:
        return self._query.get(name, "").lower() == "true"


def _check(schema: Schema) -> None:
    try:
        schema.check()
    except InvalidSchema as error:
        raise _invalid(error) from error


def _invalid(error: InvalidSchema) -> Problem:
    return Problem(42201, f"Invalid schema: {error}")


def _unknown() -> Problem:
    return Problem(404, "HTTP 404 Not Found")
