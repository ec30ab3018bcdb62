"""Recognizes the changes that delete data or remove protection. Documented in docs/deployment/changes.md."""

import math
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, Literal, NamedTuple

from msgspec.structs import replace

from headworks.config.differences.history_risks import detached_topic
from headworks.config.differences.limits import Limits
from headworks.connector_api.registry import LOCAL_ARCHIVE_KINDS, SCHEMES
from headworks.foundation.addresses import strip_credentials
from headworks.foundation.durations import duration
from headworks.model.alarms.alerts import SEVERITIES
from headworks.model.changes import Risk, SettingChange
from headworks.model.specs import UnitSpec

Store = Literal[
    "topic age", "topic size", "topic keys", "targets", "history", "log age", "log size", "state", "volume", "backups",
    "home",
]  # fmt: skip
_UNIT = r"(?:services|tasks|stages)\.[^.]+\."
_PROXY = rf"(?:{_UNIT}proxy|console\.https)\."
_TOPIC = r"topics\..+\."
_ALERT_RULE = r"alerts\.rules\.[^.]+\."
_MISSES_ALARMS = "the rule may miss alarms that it raises now"
_RETENTION = re.compile(r"[?&]retention=([^&]+)")
_TLS_CONNECTORS = "|".join(re.escape(name) for name, scheme in SCHEMES.items() if scheme.is_encrypted)
_ENCRYPTED = re.compile(
    rf"\b(?:{_TLS_CONNECTORS}|smtps|rediss|wss)://|sslmode=(?:require|verify)|tls=(?:1|true)|security=sign",
    re.IGNORECASE,
)
_LOOPBACK = ("127.", "localhost", "[::1]", "::1")


def _is_lowered(old: Any, new: Any) -> bool:
    """For limits, where None and 0 mean unlimited. Those of a replicated service are unparsed, so any change counts."""
    if isinstance(old, str) or isinstance(new, str):
        return True
    return bool((new or math.inf) < (old or math.inf))


def _is_unset(old: Any, new: Any) -> bool:
    return bool(old) and not new


def _is_set(old: Any, new: Any) -> bool:
    return bool(new) and not old


def _is_disabled(old: Any, new: Any) -> bool:
    return old is True and new is False


def _is_changed(old: Any, new: Any) -> bool:
    return bool(old != new)


def _loses_items(old: Any, new: Any) -> bool:
    return bool(set(old or ()) - set(new or ()))


def _gains_items(old: Any, new: Any) -> bool:
    return "*" not in (old or ()) and _loses_items(new, old)


def _narrows_filter(old: Any, new: Any) -> bool:
    """An empty filter selects everything."""
    return bool(new) and (not old or _loses_items(old, new))


def _may_hold_less_often(old: Any, new: Any) -> bool:
    return not Limits(old or "").implies(Limits(new or ""))


def _is_less_severe(old: Any, new: Any) -> bool:
    return SEVERITIES.index(new or "warning") > SEVERITIES.index(old or "warning")


def _is_exposed(old: Any, new: Any) -> bool:
    return bool(new) and not new.startswith(_LOOPBACK) and (not old or old.startswith(_LOOPBACK))


def _loses_encryption(old: Any, new: Any) -> bool:
    def unencrypted(value: Any) -> int:
        addresses = value if isinstance(value, tuple) else [value or ""]
        return sum("://" in address and not _ENCRYPTED.search(address) for address in addresses)

    return bool(_ENCRYPTED.search(str(old))) and unencrypted(new) > unencrypted(old)


def _shortens_targets(old: Any, new: Any) -> bool:
    return bool(shortened_targets(old or (), new or ()))


def shortened_targets(old: Sequence[str], new: Sequence[str]) -> dict[str, bool]:
    """The targets with a shorter retention, and whether each was declared before. A new one may already hold data."""
    before = {_identity(address): _retention_s(address) for address in old}
    return {
        address: _identity(address) in before
        for address in new
        if _retention_s(address) < before.get(_identity(address), math.inf)
    }


def _identity(address: str) -> str:
    return strip_credentials(address).partition("?")[0] + "".join(re.findall(r"\btable=[^&]*", address))


def _retention_s(address: str) -> float:
    if not (match := _RETENTION.search(address)):
        return math.inf
    with suppress(ValueError):  # a variable that is expanded later
        return duration(match[1])
    return 0.0


class _Rule(NamedTuple):
    """`store` is set if the change deletes data, which `operations/deletions.py` then measures."""

    keys: str
    applies: Callable[[Any, Any], bool]
    risk: Risk
    warning: str
    store: Store | None = None


_RULES = (
    _Rule(rf"{_TOPIC}settings\.retention\.strict", _is_set, "data", "deletes old records even if they are unread",
          "topic age"),
    _Rule(rf"{_TOPIC}settings\.(.*retention\.(ms|bytes)|cleanup\.policy)", _is_changed, "data", "may delete records"),
    _Rule(rf"{_TOPIC}retention", _is_lowered, "data", "deletes the oldest records", "topic age"),
    _Rule(rf"{_TOPIC}retention\.size", _is_lowered, "data", "deletes the oldest records", "topic size"),
    _Rule(rf"{_TOPIC}compact", _is_set, "data", "deletes all but the newest record of each key", "topic keys"),
    _Rule(rf"{_UNIT}to", _shortens_targets, "data", "deletes old rows or files in the target", "targets"),
    _Rule(rf"{_UNIT}logs\.keep", _is_lowered, "data", "deletes old logs", "log size"),
    _Rule(rf"{_UNIT}logs\.keep_for", _is_lowered, "data", "deletes old logs", "log age"),
    _Rule(rf"{_UNIT}state\.expire", _is_lowered, "data", "deletes the state of idle keys", "state"),
    _Rule(rf"{_UNIT}data\.(directory|volume)", _is_changed, "data", "existing data is not moved"),
    _Rule(rf"{_UNIT}env\.ACCOUNT_TOPICS", lambda _, new: bool(new), "data",
          "Mosquitto discards these accounts' messages to other topics without a report"),
    _Rule(r"volumes\..+\.expire", _is_lowered, "data", "deletes old files", "volume"),
    _Rule(r"backup\.keep_for", _is_lowered, "data", "deletes old backups", "backups"),
    _Rule("disk_limit", _is_lowered, "data", "deletes old logs, releases and history to stay below it", "home"),
    _Rule(r"engines\.streams(\.servers)?", _is_unset, "data", "existing records are not moved"),
    _Rule(rf"{_TOPIC}(durability|schema\.compatibility)", lambda _, new: new == "none", "protection", "is turned off"),
    _Rule(rf"{_TOPIC}settings\.min\.insync\.replicas", lambda old, new: (new or "") < (old or ""),
          "protection", "needs fewer replicas"),
    _Rule(r"topics\.(?!.*\.settings\.).+\.replicas", lambda old, new: (new or 3) < (old or 3),
          "protection", "keeps fewer replicas"),
    _Rule(rf"{_TOPIC}device_labels", _loses_items, "protection", "rules and routes can no longer select by a label"),
    _Rule(rf"{_TOPIC}schema", _is_unset, "protection", "records are no longer validated"),
    _Rule(r"alerts\.(routes[^.]*\.)?to", _loses_items, "protection", "a destination no longer receives alerts"),
    _Rule(r"alerts\.routes[^.]*\.(severity|rules)", _narrows_filter, "protection", "the route sends fewer alerts"),
    _Rule(r"alerts\.routes[^.]*\.labels", _gains_items, "protection", "the route sends fewer alerts"),
    _Rule(r"alerts\.(heartbeat|remind)", _is_unset, "protection", "is turned off"),
    _Rule(r"alerts\.(failed_)?after", lambda old, new: new > old, "protection", "alerts are raised later"),
    _Rule(rf"{_ALERT_RULE}(topic|by)", _is_changed, "protection", _MISSES_ALARMS),
    _Rule(rf"{_ALERT_RULE}key", lambda _, new: bool(new), "protection", _MISSES_ALARMS),
    _Rule(rf"{_ALERT_RULE}calendar.*", lambda _, new: bool(new), "protection", _MISSES_ALARMS),
    _Rule(rf"{_ALERT_RULE}labels", _gains_items, "protection", _MISSES_ALARMS),
    _Rule(rf"{_ALERT_RULE}when", _may_hold_less_often, "protection", _MISSES_ALARMS),
    _Rule(rf"{_ALERT_RULE}for", lambda old, new: (new or 0) > (old or 0), "protection", _MISSES_ALARMS),
    _Rule(rf"{_ALERT_RULE}silent_for", lambda old, new: _is_lowered(new, old), "protection", _MISSES_ALARMS),
    _Rule(rf"{_ALERT_RULE}until", lambda old, new: _may_hold_less_often(new, old), "protection",
          "alarms may end earlier"),
    _Rule(rf"{_ALERT_RULE}severity", _is_less_severe, "protection", "alarms become less urgent"),
    _Rule(r"health\.enabled", _is_disabled, "protection", "the machine is no longer monitored"),
    _Rule(r"health\.(disk|memory|cpu|patience)", lambda old, new: (new or 0.9) > (old or 0.9), "protection",
          "problems are reported later"),
    _Rule(r"health\.folders", _loses_items, "protection", "a directory is no longer monitored"),
    _Rule(r"backup\.(append_only|drill_every|verify_per_day)", _is_unset, "protection", "is turned off"),
    _Rule(r"backup\.every", lambda old, new: _is_lowered(new, old), "protection", "backs up less often"),
    _Rule(r"backup\.to", _is_changed, "protection", "existing backups stay in the old repository"),
    _Rule(rf"(backup|{_UNIT}data)\.exclude", _gains_items, "protection", "excludes more from backups"),
    _Rule(rf"(volumes\..+|{_UNIT}data)\.backup", lambda _, new: new is False, "protection", "is no longer backed up"),
    _Rule(rf"{_UNIT}data(\.dump|\.snapshot)?", _is_unset, "protection", "backups no longer use it"),
    _Rule(rf"{_UNIT}raw", _is_unset, "protection", "raw payloads are no longer kept"),
    _Rule(rf"{_UNIT}nodes", _loses_items, "protection", "removes a member"),
    _Rule(
        rf"{_UNIT}(health|watchdog|timeout|finish_by|incident_log|max_delay|exclusive|limits\.(memory|cpus|pids)"
        r"|upgrade\.smoke[^.]*\.(http|tcp|exec|log|sql|jmx))",
        _is_unset, "protection", "removes a check or limit",
    ),
    _Rule(rf"{_UNIT}ready", lambda old, new: old != "spawned" and new in ("alive", "spawned"), "protection",
          "removes the readiness check"),
    _Rule(rf"{_UNIT}restart\.policy", lambda old, new: bool(old) and new == "never", "protection",
          "is not restarted after a crash"),
    _Rule(rf"{_UNIT}upgrade\.on_failure", lambda _, new: new == "pause", "protection", "no automatic rollback"),
    _Rule(rf"{_UNIT}upgrade\.require_readings", lambda _, new: new is False, "protection", "removes a check or limit"),
    _Rule(rf"{_UNIT}user", lambda _, new: new in (None, "root", "0"), "protection", "may run with more privileges"),
    _Rule(rf"{_UNIT}(bind|mounts).*\.read_only", _is_disabled, "protection", "allows writing"),
    _Rule(rf"{_PROXY}tls|engines\.streams\.tls(\.check_host)?", _is_disabled, "protection", "weakens or disables TLS"),
    _Rule(rf"{_UNIT}(from|to)|engines\.(store|values)", _loses_encryption, "protection", "connects without TLS"),
    _Rule(rf"{_PROXY}(strict|rate_limit)|broker(\.local_login)?|engines\.streams\.sasl\.mechanism", _is_unset,
          "protection", "removes an access restriction"),
    _Rule(rf"(console|broker|sql)\.listen|{_PROXY}listen\.host", _is_exposed, "protection",
          "is open to other machines"),
    _Rule(
        rf"shared_topics|broker\.users\..+\.(read|write|groups)"
        rf"|console\.(frames|proxy\.(addresses|operators|allow_users))"
        rf"|{_UNIT}access\.(read|write|services)",
        _gains_items, "protection", "widens access",
    ),
)  # fmt: skip


@cache
def _patterns() -> list[re.Pattern[str]]:
    return [re.compile(rf"(?:apps\.[^.]+\.)?(?:{rule.keys})") for rule in _RULES]


def risk_of(key: str, old: Any, new: Any) -> tuple[Risk | None, str]:
    """The risk of changing a setting, and a warning. An unset value is None."""
    for pattern, rule in zip(_patterns(), _RULES, strict=True):
        if pattern.fullmatch(key) and rule.applies(old, new):
            return rule.risk, rule.warning
    return None, ""


def stores_at_risk(setting: SettingChange) -> list[Store]:
    """The data that a setting of a plan deletes or detaches."""
    stores: list[Store] = ["history"] if detached_topic(setting) else []
    for pattern, rule in zip(_patterns(), _RULES, strict=True) if setting.risk == "data" else ():
        if pattern.fullmatch(setting.key) and rule.warning in setting.warning:
            return [*stores, rule.store] if rule.store else stores
    return stores


def with_amounts(settings: Iterable[SettingChange], deletions: Iterable[SettingChange]) -> list[SettingChange]:
    """Replace the settings that delete stored data with their measured versions, and clear new, harmless archives."""
    measured = {setting.key: setting for setting in deletions}
    return [
        measured.get(setting.key, replace(setting, risk=None, warning="") if _adds_archive(setting) else setting)
        for setting in settings
    ]


def _adds_archive(setting: SettingChange) -> bool:
    """Whether the only risk is to old files in a directory of this node, which a measurement would find."""
    kinds = [address.partition(":")[0] for address in (setting.new or "").split()]
    is_new_directory = setting.old is None and len(kinds) == 1 and kinds[0] in LOCAL_ARCHIVE_KINDS
    return is_new_directory and setting.key.startswith("stages.") and stores_at_risk(setting) == ["targets"]


def risk_of_removal(section: str, unit: UnitSpec) -> tuple[Risk | None, str]:
    """The risk of removing a unit that is declared under this key, and a warning."""
    if section == "backup":
        return "protection", "no more off-site backups are made"
    if section == "console.https":
        return "protection", "the console is no longer served over HTTPS"
    if unit.stage and unit.stage.rule:
        return "protection", "the rule no longer raises alerts"
    if unit.stage:
        return "data", "its input is no longer collected, and may expire unread"
    if unit.data or unit.volumes:
        return "data", "its data stays on disk but is no longer used"
    return None, ""
