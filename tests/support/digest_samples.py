"""Sample configurations with their digests and home formats, which later versions must reproduce.

`python -m support.digest_samples` prints one JSON object per sample, and `offers/COMMIT/digests.txt.xz` has its output
for a release. Random specs cover combinations of all stored fields. Configuration files cover the defaults that
loading fills in.
"""

import datetime
import json
import sys
import tempfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from random import Random
from typing import Any

import msgspec
from msgspec import inspect

from headworks.config import load
from headworks.config.required_format import required_format
from headworks.model.digests import config_digest, run_digest
from headworks.model.specs import PlatformSpec, UnitSpec

REFERENCE = Path(__file__).parents[2] / "examples" / "reference"
RANDOM_SAMPLES = 600
TEXTS = ("", "a", "z", "é\n", "modbus://plc/1", ',"port":')
MINIMAL_SECTIONS = """
version: 1
platform: minimal
alerts: {after: 1m, rules: {hot: {topic: readings, when: celsius > 90}}}
topics: {readings: {}, changes: {}, copies: {retention: 7d}}
volumes: {uploads: {}}
services:
  plain: {command: [sleep, "1"]}
  limited: {command: [sleep, "1"], limits: {memory: 64MiB}}
  labelled: {command: [echo, "${label:site}"]}
  proxied: {command: [serve, $PORT], proxy: {listen: 8000}}
  stateful: {command: [serve, $PORT], proxy: {listen: 8001}, data: {backup: false}}
  secure: {command: [serve, $PORT], proxy: {name: shop.example.com, tls: auto}}
  container: {image: nginx, mounts: {/uploads: "${volume:uploads}"}}
  forwarded: {image: nginx, port: "8080:80"}
stages:
  copy: {from: readings, to: copies}
  change: {from: readings, to: changes, sql: select previous.celsius from records, state: {expire: 1h}}
tasks:
  once: {command: [date]}
"""


def results(spec: PlatformSpec) -> dict[str, Any]:
    """Return the values that must not change."""
    units = {name: [run_digest(unit), required_format([unit])[0]] for name, unit in spec.units.items()}
    return {"digest": config_digest(spec), "units": units}


def load_files(files: dict[str, str]) -> PlatformSpec:
    """Load a configuration as if its files were in /srv/site."""
    with tempfile.TemporaryDirectory(prefix="hw-") as temporary:
        directory = Path(temporary).resolve()
        for name, text in files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
        encoded = msgspec.json.encode(load(directory / "platform.yaml").spec)
    return msgspec.json.decode(encoded.replace(bytes(directory), b"/srv/site"), type=PlatformSpec)


def random_spec(seed: int) -> PlatformSpec:
    """Return a platform with one unit. It has valid types, but need not be a valid configuration."""
    random = Random(seed)
    density = random.choice((0.05, 0.15, 0.3, 0.5))
    unit = _random_value(_type_info(UnitSpec), random, density)
    spec = _random_value(_type_info(PlatformSpec), random, density)
    return msgspec.structs.replace(spec, units={unit.full_name: unit})


_type_info = cache(inspect.type_info)


def _random_value(kind: inspect.Type, random: Random, density: float) -> Any:
    """`density` is the probability that an optional field is set."""

    def generate(inner: inspect.Type) -> Any:
        return _random_value(inner, random, density)

    match kind:
        case inspect.StructType():
            fields = [field for field in kind.fields if field.required or random.random() < density]
            return kind.cls(**_as_built(kind.cls.__name__, {field.name: generate(field.type) for field in fields}))
        case inspect.UnionType():
            return generate(random.choice([arm for arm in kind.types if not isinstance(arm, inspect.NoneType)]))
        case inspect.DictType():
            return {generate(kind.key_type): generate(kind.value_type) for _ in range(random.randrange(3))}
        case inspect.VarTupleType() | inspect.FrozenSetType():
            collection = tuple if isinstance(kind, inspect.VarTupleType) else frozenset
            return collection(generate(kind.item_type) for _ in range(random.randrange(3)))
        case inspect.TupleType():
            return tuple(map(generate, kind.item_types))
    return random.choice(kind.values if isinstance(kind, inspect.LiteralType) else _SCALARS[type(kind)])


_SCALARS = {
    inspect.StrType: TEXTS,
    inspect.IntType: (0, 1, 7),
    inspect.FloatType: (0.0, 1.5, 30.0),
    inspect.BoolType: (False, True),
    inspect.DateType: (datetime.date(2030, 1, 1), datetime.date(2030, 12, 25)),
    inspect.DateTimeType: (datetime.datetime.fromisoformat("2030-01-01T06:00"),),
}


def _as_built(struct: str, fields: dict[str, Any]) -> dict[str, Any]:
    """Remove combinations that no stored unit has."""
    if struct == "Container" and not fields.get("port"):
        fields.pop("host_port", None)
    if struct == "Publish":
        fields.pop("proxy", None)
    if struct == "Provision" and "engines" in fields:
        fields["engines"] = tuple(msgspec.structs.replace(client, read_only=False) for client in fields["engines"])
    return fields


def samples() -> Iterator[dict[str, Any]]:
    reference = {str(path.relative_to(REFERENCE)): path.read_text() for path in REFERENCE.rglob("*") if path.is_file()}
    for files in (reference, {"platform.yaml": MINIMAL_SECTIONS}):
        yield {"files": files, "results": results(load_files(files))}
    for seed in range(RANDOM_SAMPLES):
        stored = msgspec.json.encode(random_spec(seed))
        yield {"spec": json.loads(stored), "results": results(msgspec.json.decode(stored, type=PlatformSpec))}


if __name__ == "__main__":
    sys.stdout.writelines(json.dumps(sample) + "\n" for sample in samples())
