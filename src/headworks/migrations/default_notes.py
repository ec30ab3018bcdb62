"""The units and topics that the safer defaults and corrected results of this release affect. Part of `notes.py`."""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from headworks.config.inline_secrets import has_literal_password
from headworks.config.secrets import expand_url
from headworks.connector_api.plaintext import admit_stage_address
from headworks.connector_api.registry import local_path
from headworks.connector_api.stage_ends import has_end
from headworks.errors import Error, Refused
from headworks.foundation.plaintext import crosses_network, has_credentials, hosts_of
from headworks.foundation.postgresql_tls import has_tls_mode, servers_of
from headworks.model.alarms.thresholds import fields_in
from headworks.model.cluster.placement import may_move
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import DEFAULT_RETENTION_S, PlatformSpec, TopicSpec, UnitSpec
from headworks.model.stage.specs import StateSpec
from headworks.notifications.destinations import admit_destination

_EARLIER_RECORD = re.compile(r"\b(previous|last_output)\s*\.", re.IGNORECASE)
_LISTENING_COMMAND = re.compile(r"\b(hw|headworks)\b.* (metrics\b.*--listen|schema-registry)")


def _addresses(unit: UnitSpec) -> tuple[str, ...]:
    return unit.stage.addresses if unit.stage else ()


def _is_webhook(unit: UnitSpec) -> bool:
    return unit.stage is not None and unit.stage.source.startswith("webhook:")


def _is_open_webhook(unit: UnitSpec) -> bool:
    return _is_webhook(unit) and not re.search(r"[?&](token|secret)=", _addresses(unit)[0])


def _exposes_credentials(unit: UnitSpec) -> bool:
    try:
        return any(has_literal_password(admit_stage_address(address)) for address in _addresses(unit))
    except Refused:
        return True


def _has_unverified_database(unit: UnitSpec) -> bool:
    smoke = [probe.address for probe in unit.upgrade.smoke] if unit.upgrade else []
    urls = (url for url in (*_addresses(unit), *smoke) if url.startswith(("postgresql://", "postgres://")))
    return any(not has_tls_mode(url) and crosses_network(servers_of(url)) for url in urls)


def _has_remote_check_with_secret(unit: UnitSpec) -> bool:
    probes = filter(None, [unit.ready.probe, unit.health, *(unit.upgrade.smoke if unit.upgrade else ())])
    return any(
        name.lower() == "authorization" or has_credentials(value)
        for probe in probes
        if probe.kind == "http" and crosses_network(hosts_of(str(probe.target)))
        for name, value in probe.headers.items()
    )


def _loses_kafka_password(unit: UnitSpec) -> bool:
    is_known_user = unit.stage is not None or any(isinstance(trigger, Data) for trigger in unit.triggers)
    return "password=" in unit.streams and not is_known_user


def _has_target_outside_home(unit: UnitSpec) -> bool:
    targets = unit.stage.targets if unit.stage else ()
    return any(local_path(target) and not re.search(r"\$\{(data_dir|home)\}", target) for target in targets)


def _computes_with_readings(unit: UnitSpec) -> bool:
    if (stage := unit.stage) is None:
        return False
    has_state = "counter_delta" in stage.sql.lower() or _EARLIER_RECORD.search(stage.sql)
    return bool(stage.window_s or stage.program or stage.plugin or stage.rule or has_state)


def _processes_late_records(unit: UnitSpec) -> bool:
    if unit.stage is None or not _EARLIER_RECORD.search(unit.stage.sql):
        return False
    return (unit.stage.state or StateSpec()).late == "process"


_UNITS: dict[str, Callable[[UnitSpec], object]] = {
    "PostgreSQL must present a trusted certificate. Add `sslrootcert=FILE` or `sslmode=prefer` before you update.": (
        _has_unverified_database
    ),
    "a check sends a secret to another machine, and needs a trusted certificate or `#insecure=true`.": (
        _has_remote_check_with_secret
    ),
    "credentials for an `http://` webhook on another machine need `#insecure=true`.": (
        lambda unit: "webhook" in unit.command and any(word.startswith("--header") for word in unit.command)
    ),
    "an address has a literal password or unencrypted credentials. The stage keeps running, but its file is refused.": (
        _exposes_credentials
    ),
    "once its file is applied, the unit needs `uses_topics: true` to reach Kafka.": _loses_kafka_password,
    "other local users are refused. Admit them with `allow_users=NAME` in the address, or with a `token`.": (
        _is_open_webhook
    ),
    "query parameters that are named like passwords or tokens are no longer stored.": _is_webhook,
    "the listener refuses other local users. Admit them with `--allow-users NAME`.": (
        lambda unit: _LISTENING_COMMAND.search(" ".join(unit.command))
    ),
    "new files are private. For readers under other accounts, set `umask: 022`.": (
        lambda unit: (
            unit.umask is None and (unit.log_file or has_end(unit, "to", lambda target: target.scheme.is_local))
        )
    ),
    "backups include its local targets, and grow accordingly. To omit one, exclude its path.": _has_target_outside_home,
    "invalid readings no longer count in its results or raise its alarms. `hw stage recompute` corrects results.": (
        _computes_with_readings
    ),
    "the rule combines the valid fields of separate messages, and judges the current values once more.": (
        lambda unit: unit.stage and unit.stage.rule and len(set(fields_in(unit.stage.rule.when))) > 1
    ),
    "a late record is skipped once the file is applied. To process it, set `state: {late: process}`.": (
        _processes_late_records
    ),
    "a time over 30 days old is kept. To use the arrival time instead, add `age=30d`.": (
        lambda unit: unit.stage and ("time" in dict(unit.stage.fields) or unit.stage.payload_format == "influx")
    ),
    "a request is refused if `fields` cannot convert one of its values. List markers in `null=`.": (
        lambda unit: _is_webhook(unit) and unit.stage and unit.stage.fields
    ),
    "digits in a new file's name are a date only if its rows agree. To state the key, put `{key}` in the pattern.": (
        lambda unit: unit.stage and re.match(r"file:[^?]*\*(?!.*[?&](key|every)=)", unit.stage.source)
    ),
    "timestamps are corrected if the server's clock is over 5 seconds off.": (
        lambda unit: unit.stage and unit.stage.source.startswith("opc.tcp:") and "sample=" not in unit.stage.source
    ),
    "imported rows get the time of their time column. Files beyond the topic's retention need `hw topic load`.": (
        lambda unit: re.search(r"\btopic produce\b[^;&|]* --csv\b", " ".join(unit.command))
    ),
    "if its nodes can send equal keys, its next deployment needs `per_node` on the shared topic.": (
        lambda unit: unit.node and unit.node.every and unit.stage and "shared:" in " ".join(unit.stage.targets)
    ),
    "if the unit uses `shared` paths or `${data_dir}`, its next deployment needs `per_node_files: true`.": (
        lambda unit: not unit.stage and unit.node and (unit.node.every or may_move(unit.node))
    ),
}
_RECIPES = {
    "prometheus": "the server stays open to local users until `hw service upgrade` adds a password.",
    "mosquitto": "after `hw service upgrade`, each extra account needs a line in `ACCOUNT_TOPICS`.",
}
_TOPICS: dict[str, Callable[[TopicSpec], object]] = {
    "the time limit waits for declared readers. To delete by a date, set `strict: true` in `retention`.": (
        lambda topic: topic.retention_s is not None and not topic.has_default_retention
    ),
    "a window by `key` mixes the nodes, and is refused until it groups by `hw-node` too.": lambda topic: topic.per_node,
    "a `retention` with only `size` loses its time limit when it is applied. Add `time: 7d` to keep it.": (
        lambda topic: topic.retention_bytes is not None and topic.retention_s == DEFAULT_RETENTION_S
    ),
}


def default_notes(home: Path, platform: PlatformSpec) -> Iterator[tuple[list[str], str]]:
    """Yield the affected units or topics, and the text of each note. One for the whole platform has neither."""
    own_units = [unit for unit in platform.units.values() if platform.service_of(unit) is None]
    for text, is_affected in _UNITS.items():
        if names := [unit.full_name for unit in own_units if is_affected(unit)]:
            yield names, text
    for recipe, text in _RECIPES.items():
        if names := [name for name, unit in platform.units.items() if unit.provides and unit.provides.recipe == recipe]:
            yield names, text
    for text, has_changed in _TOPICS.items():
        if names := [f"topic {name}" for name, topic in platform.topics.items() if has_changed(topic)]:
            yield names, text
    if platform.console and platform.console.proxy:
        yield [], "the console refuses a local proxy that runs as another user. Name it in `console.proxy.allow_users`."
    if platform.alerts.routes and not platform.alerts.unfiltered:
        yield [], "an alert that matches no route is sent to all of them. Add `alerts.to` to receive it elsewhere."
    for url in filter(None, (*platform.alerts.to, platform.alerts.heartbeat, *(item.to for item in platform.reports))):
        if url.startswith("${") and _is_refused(home, url):
            yield [], f"nothing is sent to {url} until its URL uses TLS or has `insecure=true`."


def _is_refused(home: Path, url: str) -> bool:
    with suppress(Error):  # the secret may be on another node
        expanded = expand_url(str(home), url)
        try:
            admit_destination(expanded)
        except Refused:
            return True
    return False
