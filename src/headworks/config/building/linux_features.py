"""Refuses the settings that need Linux, when a configuration is to run on another system.

This check reads the files before anything is built, because expanding a recipe already examines the machine.
"""

from collections.abc import Iterator

from headworks.config.reading.diagnostics import Report
from headworks.config.reading.variable_scopes import text_of
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode
from headworks.connector_api.declaration import Connector
from headworks.connector_api.registry import SOURCES, connector_by_prefix
from headworks.native import IS_WINDOWS, SYSTEM_NAME
from headworks.native.files import is_valid_name
from headworks.portability import linux_only

UNIT_SECTIONS = ("services", "tasks", "stages")
FILE_FEATURES = {
    "apps_directory": "releases",
    "backup": "off-site backups",
    "console.https": "the proxy",
    "engines.store": "clusters",
    "volumes": "volumes",
}
UNIT_FEATURES = {
    "cpu_affinity": "CPU affinity",
    "data.size": "volumes",
    "data.volume": "volumes",
    "group": "units of other users",
    "image": "containers",
    "limits": "resource limits",
    "listen": "socket activation",
    "nice": "process priorities",
    "proxy": "the proxy",
    "publish": "clusters",
    "ready.fd": "readiness descriptors",
    "stdin": "a FIFO as stdin",
    "tty": "terminals for units",
    "use": "recipes",
    "user": "units of other users",
}
POSIX_FEATURES = {
    "data.snapshot": "snapshot hooks",
    "logs.file": "log files",
    "reload": "reload signals",
    "stop.signal": "this signal",
    "umask": "umask",
}
DISABLED = ("", "false", "null", "~")
PORTABLE_VALUES = {
    "instances": ("1",),
    "engines.store": ("embedded",),
    "stop.signal": ("term", "int", "kill", "15", "2", "9"),
}
HINT = "if this file is for a Linux server, check it with `hw validate --offline`"


def refuse_linux_features(tree: MappingNode, report: Report) -> None:
    """Report each such setting of an app, and names that the file system cannot keep apart."""
    _refuse(tree, FILE_FEATURES, report)
    for section in _sections(tree, (*UNIT_SECTIONS, "classes")):
        for unit in section.entries.values():
            features = UNIT_FEATURES | (POSIX_FEATURES if IS_WINDOWS else {})
            if source := _tcp_listener(unit):  # it binds its own sockets
                del features["listen"]
                features["instances"] = f"several instances of {source.scheme.title}"
            _refuse(unit, features, report)
    _check_names(_sections(tree, UNIT_SECTIONS), report)
    _check_names(_sections(tree, ("topics",)), report)


def _tcp_listener(unit: Node) -> Connector | None:
    """The source of a stage, if it serves the `listen` addresses and they are all TCP."""
    if not isinstance(unit, MappingNode) or not isinstance(listen := unit.get("listen"), MappingNode):
        return None
    is_tcp = all(text_of(address).startswith("tcp://") for address in listen.entries.values())
    source = connector_by_prefix(SOURCES, text_of(unit.get("from")))
    return source if is_tcp and source and source.check_listen else None


def _check_names(sections: Iterator[MappingNode], report: Report) -> None:
    names: dict[str, str] = {}
    for section in sections:
        for name, location in section.keys.items():
            if not is_valid_name(name):
                report.add(location, f"{SYSTEM_NAME} does not allow the name `{name}`", "rename it", width=len(name))
            if (other := names.setdefault(name.lower(), name)) != name:
                message = f"`{name}` and `{other}` would share a directory on {SYSTEM_NAME}"
                report.add(location, message, "rename one of them", width=len(name))


def _sections(tree: MappingNode, keys: tuple[str, ...]) -> Iterator[MappingNode]:
    return (section for section in map(tree.get, keys) if isinstance(section, MappingNode))


def _refuse(settings: Node, features: dict[str, str], report: Report) -> None:
    if not isinstance(settings, MappingNode):
        return
    for path, feature in features.items():
        section, _, key = path.rpartition(".")
        parent = settings.get(section) if section else settings
        if isinstance(parent, MappingNode) and key in parent.entries and _is_enabled(path, parent.entries[key]):
            report.add(parent.keys[key], linux_only(feature), HINT, width=len(key))


def _is_enabled(path: str, value: Node) -> bool:
    if isinstance(value, ScalarNode):
        return text_of(value).lower().removeprefix("sig") not in (*DISABLED, *PORTABLE_VALUES.get(path, ()))
    return bool(value.entries if isinstance(value, MappingNode) else value.items)
