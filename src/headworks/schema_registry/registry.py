"""The registry's state: subjects with their versions, and schemas with their IDs. Pure.

`fold` applies a stored record, and methods that make changes return the records to store. All registries on a topic
therefore have the same state.

A schema has one permanent ID across all subjects, because records refer to it. A soft-deleted subject keeps its
versions until it is permanently deleted.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from headworks.schema_registry.schema import AVRO, KINDS, InvalidSchema, MissingReference, Reference, Schema
from headworks.streams.log.record_batch import Record

LEVELS = ("NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE")
LEVEL = "BACKWARD"  # the default
SUBJECT_CHARS_MAX = 1000
_LATEST = ("latest", "-1")
Outcome = tuple[Any, list[Record]]


class Problem(Exception):
    """An error response. The first three digits of `code` are the HTTP status."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code, self.message = code, message


class Version(NamedTuple):
    """A version of a subject. `is_removed` marks it as soft-deleted, and hidden unless requested."""

    id: int
    is_removed: bool


class Registry:
    """All subjects, schemas and compatibility levels."""

    def __init__(self) -> None:
        self.subjects: dict[str, dict[int, Version]] = {}
        self._schemas: dict[int, Schema] = {}
        self._ids: dict[tuple[Any, ...], int] = {}
        self._guids: dict[int, str] = {}
        self._levels: dict[str, str] = {}  # by subject; "" is the global level
        self._last_id = 0
        self._waiting = list[Record]()  # stored schemas whose references have not been read yet

    # --- stored records

    def fold(self, record: Record) -> None:
        """Apply a stored record. Unknown records are ignored, since other registries store more kinds."""
        self._waiting = [pending for pending in self._waiting if pending.key != record.key]
        try:
            key = json.loads(record.key or b"")
            value = json.loads(record.value) if record.value is not None else None
            self._fold(key["keytype"], key, value)
        except MissingReference:  # compaction keeps the last record of each version, and so changes their order
            self._waiting.append(record)
        except ValueError, KeyError, TypeError, AttributeError, InvalidSchema:
            return

    def _fold(self, kind: str, key: Mapping[str, Any], value: Any) -> None:
        subject = key.get("subject") or ""
        if kind == "CONFIG":
            self._levels.pop(subject, None)
            if value is not None:
                self._levels[subject] = value["compatibilityLevel"]
        elif kind == "NOOP" and value is not None:
            self._last_id = max(self._last_id, value["lastId"])
        elif kind == "DELETE_SUBJECT" and value is not None:
            versions = self.subjects.get(subject, {})
            versions.update(
                {n: entry._replace(is_removed=True) for n, entry in versions.items() if n <= value["version"]}
            )
        elif kind == "SCHEMA":
            versions = self.subjects.setdefault(subject, {})
            versions.pop(key["version"], None)
            try:
                if value is not None:
                    self._add(int(value["id"]), value)
                    versions[key["version"]] = Version(int(value["id"]), bool(value.get("deleted")))
            finally:
                if not versions:
                    del self.subjects[subject]
            waiting, self._waiting = self._waiting, []
            for record in waiting:
                self.fold(record)

    def _add(self, id: int, value: Mapping[str, Any]) -> None:
        self._last_id = max(self._last_id, id)  # even if its type is unsupported
        if id not in self._schemas:
            schema = self.schema(value)
            self._schemas[id] = schema
            self._ids.setdefault(schema.identity, id)
            self._guids[id] = str(value.get("guid") or schema.guid)

    # --- queries

    def schema(self, request: Mapping[str, Any]) -> Schema:
        """Parse the schema in a request or a stored record."""
        kind, text = request.get("schemaType") or AVRO, request.get("schema")
        if kind not in KINDS:
            raise InvalidSchema(f"schema type {kind} is not supported; use one of {', '.join(KINDS)}")
        if not isinstance(text, str):
            raise InvalidSchema("the string field `schema` is required")
        references, used = [], list[Schema]()
        for item in request.get("references") or ():
            reference = Reference(str(item["name"]), str(item["subject"]), int(item["version"]))
            version = self.subjects.get(reference.subject, {}).get(reference.version)
            if version is None:
                about = f"version {reference.version} of {reference.subject}"
                raise MissingReference(f"it refers to {about}, which does not exist")
            references.append(reference)
            used.append(self._schemas[version.id])
        return Schema(kind, text, references, used)

    def by_id(self, id: int) -> Schema:
        """The schema with this id."""
        if id not in self._schemas:
            raise Problem(40403, f"Schema {id} not found")
        return self._schemas[id]

    def guid(self, id: int) -> str:
        """A schema's GUID, which is the same in all registries. Serializers can write it into a header."""
        return self._guids[id]

    def by_guid(self, guid: str) -> int:
        """The ID of the schema with this GUID."""
        schema_id = next((id for id, candidate in self._guids.items() if candidate == guid.lower()), None)
        if schema_id is None:
            raise Problem(40403, f"Schema {guid} not found")
        return schema_id

    def uses_of(self, id: int, *, removed: bool) -> list[tuple[str, int]]:
        """The subjects and versions that use a schema."""
        return [
            (subject, number)
            for subject, versions in sorted(self.subjects.items())
            for number, version in sorted(versions.items())
            if version.id == id and (removed or not version.is_removed)
        ]

    def users_of(self, subject: str, number: int, *, removed: bool = False) -> list[int]:
        """The ids of schemas that refer to this version."""
        all_versions = (version for versions in self.subjects.values() for version in versions.values())
        used = {version.id for version in all_versions if removed or not version.is_removed}
        target = (subject, number)
        return sorted(id for id in used if any(reference[1:] == target for reference in self._schemas[id].references))

    def names(self, prefix: str = "", *, removed: bool = False) -> list[str]:
        """The subjects with this prefix, which may begin with the wildcard context `:*:` or the default one, `:.:`."""
        prefix = prefix[3:] if prefix.startswith((":*:", ":.:")) else prefix
        chosen = (name for name in self.subjects if name.startswith(prefix))
        return sorted(name for name in chosen if self._numbers(name, removed=removed))

    def _numbers(self, subject: str, *, removed: bool = False) -> list[int]:
        versions = self.subjects.get(subject, {})
        return sorted(number for number, version in versions.items() if removed or not version.is_removed)

    def versions(self, subject: str, *, removed: bool = False) -> list[int]:
        """The versions of a subject."""
        if numbers := self._numbers(subject, removed=removed):
            return numbers
        raise Problem(40401, f"Subject '{subject}' not found.")

    def check_present(self, subject: str, version: str = "") -> None:
        """Reject a soft delete of something already soft-deleted, explaining how to delete it permanently."""
        how = "was soft deleted. Set permanent=true to delete permanently"
        numbers = self._numbers(subject, removed=True)
        if numbers and not version and not self._numbers(subject):
            raise Problem(40404, f"Subject '{subject}' {how}")
        if version.isdecimal() and int(version) in numbers and self.subjects[subject][int(version)].is_removed:
            raise Problem(40406, f"Subject '{subject}' Version {version} {how}")

    def number(self, subject: str, version: str, *, removed: bool = False) -> int:
        """Resolve a version string, either a number or `latest`."""
        if version not in _LATEST and not (version.isdecimal() and 0 < int(version) < 2**31):
            raise Problem(42202, f"The specified version '{version}' is not a valid version id.")
        numbers = self.versions(subject, removed=removed)
        if version in _LATEST:
            return numbers[-1]
        if int(version) not in numbers:
            raise Problem(40402, f"Version {version} not found.")
        return int(version)

    def described(self, subject: str, number: int) -> dict[str, Any]:
        """A version in its API representation."""
        id = self.subjects[subject][number].id
        about = {"subject": subject, "version": number, "id": id, "guid": self._guids[id]}
        return {**about, **schema_fields(self._schemas[id])}

    def find(self, subject: str, schema: Schema, *, removed: bool = False) -> int | None:
        """The newest version of a subject that has this schema."""
        id = self._ids.get(schema.identity)
        numbers = reversed(self._numbers(subject, removed=removed))
        return next((number for number in numbers if self.subjects[subject][number].id == id), None)

    def level(self, subject: str = "", *, own: bool = False) -> str:
        """A subject's compatibility level. With `own`, raise instead of falling back to the global level."""
        if own and subject not in self._levels:
            raise Problem(40408, f"Subject '{subject}' does not have subject-level compatibility configured")
        return self._levels.get(subject) or self._levels.get("", LEVEL)

    def conflicts(self, subject: str, schema: Schema, numbers: Iterable[int]) -> list[str]:
        """The reasons why a schema is incompatible with these versions, at the subject's compatibility level."""
        level, problems = self.level(subject), list[str]()
        chosen = sorted(numbers) if level.endswith("_TRANSITIVE") else sorted(numbers)[-1:]
        for number in chosen if level != "NONE" else ():
            old = self._schemas[self.subjects[subject][number].id]
            if not level.startswith("FORWARD"):
                problems += [
                    f"{reason}, so the new schema cannot read version {number}"
                    for reason in schema.changes_that_hide(old)
                ]
            if not level.startswith("BACKWARD"):
                problems += [
                    f"{reason}, so version {number} cannot read the new schema"
                    for reason in old.changes_that_hide(schema)
                ]
        return problems

    # --- changes

    def register(self, subject: str, schema: Schema) -> Outcome:
        """Register a new version, unless the subject already has this schema."""
        if not subject or len(subject) > SUBJECT_CHARS_MAX or not subject.isprintable():
            raise Problem(42208, f"A subject must have 1 to {SUBJECT_CHARS_MAX} printable characters")
        if (number := self.find(subject, schema)) is not None:
            id = self.subjects[subject][number].id
            return {"id": id, "version": number, "guid": self._guids[id]}, []
        schema.check()
        if problems := self.conflicts(subject, schema, self._numbers(subject)):
            about = f'Schema being registered is incompatible with an earlier schema for subject "{subject}"'
            raise Problem(409, f"{about}: {'; '.join(problems[:10])}; compatibility: {self.level(subject)}")
        id = self._ids.get(schema.identity, self._last_id + 1)
        number = max(self.subjects.get(subject, {}), default=0) + 1
        guid = self._guids.get(id, schema.guid)
        return {"id": id, "version": number, "guid": guid}, [_stored((subject, number), id, schema, guid)]

    def remove(self, subject: str, numbers: Iterable[int], *, for_good: bool) -> list[Record]:
        """Delete existing versions. Permanent deletion (`for_good`) requires a prior soft delete."""
        records = list[Record]()
        for number in numbers:
            version = self.subjects[subject][number]
            if users := self.users_of(subject, number):
                about = f"One or more references exist to the schema {subject} version {number}"
                raise Problem(42206, f"{about}: {', '.join(map(str, users))}")
            if for_good and not version.is_removed:
                about = f"Subject '{subject}' Version {number} was not deleted first before being permanently deleted"
                raise Problem(40407, about)
            schema = None if for_good else self._schemas[version.id]
            records.append(_stored((subject, number), version.id, schema, self._guids[version.id], is_removed=True))
        last = Record(_key("NOOP"), json.dumps({"lastId": self._last_id}).encode())
        return [last, *records] if for_good else records

    def forget_level(self, subject: str) -> list[Record]:
        """Clear the compatibility level of a deleted subject."""
        return self.choose_level(subject, None) if subject in self._levels else []

    def choose_level(self, subject: str, level: str | None) -> list[Record]:
        """Set the compatibility level. None reverts to the default."""
        if level is not None and level not in LEVELS:
            raise Problem(42203, f"Invalid compatibility level. Valid values are {', '.join(LEVELS)}")
        value = json.dumps({"compatibilityLevel": level}).encode() if level is not None else None
        return [Record(_key("CONFIG", subject=subject or None), value)]


def schema_fields(schema: Schema) -> dict[str, Any]:
    """A schema in its API representation. `schemaType` is omitted for Avro, the default."""
    fields: dict[str, Any] = {"schema": schema.text}
    if schema.kind != AVRO:
        fields["schemaType"] = schema.kind
    if schema.references:
        fields["references"] = [reference._asdict() for reference in schema.references]
    return fields


def _stored(slot: tuple[str, int], id: int, schema: Schema | None, guid: str, *, is_removed: bool = False) -> Record:
    """The record of a version. It includes the GUID only if another registry assigned a different one."""
    (subject, number), key = slot, _key("SCHEMA", subject=slot[0], version=slot[1])
    if schema is None:
        return Record(key, None)
    value = {"subject": subject, "version": number, "id": id, **schema_fields(schema), "deleted": is_removed}
    if guid != schema.guid:
        value["guid"] = guid
    return Record(key, json.dumps(value, ensure_ascii=False).encode())


def _key(kind: str, **about: Any) -> bytes:
    """A record key, byte-identical to that of Confluent's registry, because compaction compares keys."""
    magic = 1 if kind == "SCHEMA" else 0
    return json.dumps({"keytype": kind, **about, "magic": magic}, separators=(",", ":"), ensure_ascii=False).encode()
