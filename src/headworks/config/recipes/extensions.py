"""Chooses programs that have the `extensions:` of a service."""

import os
from collections.abc import Callable, Sequence

from headworks.config.recipes.pins import PinnedPrograms
from headworks.config.recipes.programs import Programs
from headworks.errors import NotFound


def choose_extensions(
    programs: Programs,
    extensions: Sequence[str],
    choose: Callable[[Programs], PinnedPrograms],
    *,
    keep_server: bool = False,
) -> PinnedPrograms:
    """Call `choose`, and switch to downloaded packages if the machine's server lacks an extension. Raises NotFound.

    With `keep_server`, existing data keeps the machine's server, as another build may sort its indexes differently.
    """
    packages = {name: programs.extensions[name] for name in sorted(set(extensions)) if name in programs.extensions}
    programs = programs.model_copy(update={"conda": " ".join([programs.conda, *packages.values()])})
    chosen = choose(programs)
    if chosen.packages or not chosen.directories:
        return chosen
    missing = [name for name in extensions if not _is_installed(programs, chosen, name)]
    if not missing:
        return chosen
    if keep_server or not packages.keys() >= set(missing):
        name = next((name for name in missing if name not in packages), missing[0])
        package = programs.extension_apt.replace("VERSION", chosen.version).replace("NAME", packages.get(name, name))
        raise NotFound(f"cannot find the extension `{name}`", hint=f"check its name, or run `apt install {package}`")
    return PinnedPrograms.from_packages(programs.packages(chosen.version), programs.apt)


def _is_installed(programs: Programs, chosen: PinnedPrograms, name: str) -> bool:
    paths = (pattern.replace("VERSION", chosen.version).replace("NAME", name) for pattern in programs.extension_files)
    return not programs.extension_files or any(os.path.exists(os.path.join(chosen.directories[0], p)) for p in paths)
