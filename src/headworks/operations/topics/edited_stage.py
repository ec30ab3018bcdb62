"""Finds the version of a stage in the user's files, which may differ from the applied one."""

from pathlib import Path

from msgspec.structs import replace

from headworks.config.deployed_app import APP_FILES
from headworks.config.reading.applied_from import applied_from, current_directory
from headworks.errors import Error, NotFound
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.names import short
from headworks.operations.applied_files import changed_files
from headworks.operations.working_copy import WorkingCopy, has_app, load_platform, with_app


def edited_copy(home: Path, applied: PlatformSpec, name: str, file: str | None) -> WorkingCopy:
    """Load `file`. The default is the app in the current directory, or else the files that were applied."""
    path = Path(file or current_directory())
    directory = path.parent if path.name in APP_FILES else path
    if "/" in short(name) and has_app(directory):
        copy = with_app(applied, directory, str(home))
        if name.startswith(f"{copy.app}/"):
            return copy
    layers = [file] if file else applied_from(home).layers
    is_deployed = name in applied.units and applied.units[name].content
    if is_deployed or not layers:
        raise NotFound(f"cannot find the file that declares {short(name)}", hint="specify it with --file")
    return load_platform(layers, str(home))


def edit_notice(home: Path, applied: PlatformSpec, unit: UnitSpec) -> str:
    """A warning if the files declare the stage differently, or an empty string."""
    if not (unit.content or changed_files(applied_from(home))):
        return ""
    try:
        edited = edited_copy(home, applied, unit.full_name, None).platform.units.get(unit.full_name)
    except NotFound:
        return ""
    except Error as error:
        return f"this is the applied stage; {error.message} (see `hw validate`)"
    if edited is None:
        return "this is the applied stage, which the file no longer declares"
    if _behaviour(edited) == _behaviour(unit):
        return ""
    return "this is the applied stage, and the file differs; add --edited to run the file, or --compare to run both"


def _behaviour(unit: UnitSpec) -> object:
    """The wiring changes with other stages."""
    return unit.stage and replace(unit.stage, wiring={}), unit.zone, unit.env
