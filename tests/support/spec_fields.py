"""Lists the fields of the stored configuration by path, such as `units.stage.lookups` or `units.triggers.cron.zone`.

`python -m support.spec_fields` prints those of the importable version. `offers/COMMIT/fields.txt.xz` has its output for
each release, so this module must work with their code too.
"""

import sys
from collections.abc import Iterator
from typing import Any, get_args

import msgspec

from headworks.model.specs import PlatformSpec

Chain = tuple[tuple[type[msgspec.Struct], str], ...]  # the struct and field name at each level of a path


def field_paths(annotation: Any = PlatformSpec, prefix: str = "", parents: Chain = ()) -> Iterator[tuple[str, Chain]]:
    for argument in get_args(annotation):
        yield from field_paths(argument, prefix, parents)
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        if tag := annotation.__struct_config__.tag:
            prefix += f"{tag}."
            yield f"{prefix}type", (*parents, (annotation, "type"))
        for field in msgspec.structs.fields(annotation):
            chain = (*parents, (annotation, field.name))
            yield prefix + field.name, chain
            yield from field_paths(field.type, f"{prefix}{field.name}.", chain)


if __name__ == "__main__":
    sys.stdout.writelines(f"{path}\n" for path in sorted(dict(field_paths())))
