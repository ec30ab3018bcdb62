"""The platform of the endurance test and its two apps.

    webhook ─ hooks ─┬─ orders ─┬─ ledger ─┬─ table orders
    proxy ─ shop/web ┘          │          └─ notices (2 days) ─ notify ─ HTTP target
                                ├─ counts (window) ─ table windows
                                ├─ shop/mailer ─ file
                                ├─ lake, recent (15 days) ─ merged Parquet files
                                ├─ publish ─ MQTT target
                                ├─ sender ─ by-sender ─ link (stateful) ─ linked
                                └─ billing (monthly) ─ invoices
    proxy ─ shop/journal (stateful) ─ file
    MQTT ─ field/sensors ─ buffer ─ field/uplink ─ readings ─ archive ─ table readings
    OPC UA ─ plc ─ samples
    Sparkplug ─ gateway ─ metrics
    TCP ─ scale ─ weights
    CSV file ─ logger ─ rows
    Redis stream ─ queue ─ entries
    two Modbus devices ─ meters ─ power ─ dashboard

The app `field` runs on the edge node, with an alert rule.
Every scheduled run appends its scheduled time to a file outside the disks.
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from support.ports import free_port

PROGRAMS = Path(__file__).with_name("programs")
SERVER, EDGE = "hub", "box"
ALERT_AFTER_S, TICK_S = 3, 5
LOG_RUN = 'echo "$HEADWORKS_APP/$HEADWORKS_UNIT $HEADWORKS_NOMINAL_AT" >> {}'
MANUAL = "manual"  # the argument with which the operator runs a task, so that the run is not logged
SAMPLE_NODE = "ns=2;s=Sample"
STREAM = "plant"
NEVER = "36500d"  # restic does not see the fake clock, so only an operation makes off-site backups

Yaml = dict[str, Any]


@dataclass
class Settings:
    """The addresses of the test's servers, and the values that operations change."""

    outside: Path  # a directory that neither power cuts nor full disks affect
    receiver_url: str
    mqtt_url: str
    redis_url: str
    webhook_port: int = field(default_factory=free_port)
    shop_port: int = field(default_factory=free_port)
    opcua_port: int = field(default_factory=free_port)
    instrument_port: int = field(default_factory=free_port)
    database_port: int = field(default_factory=free_port)
    modbus_ports: list[int] = field(default_factory=list)
    edits: int = 0
    renames: int = 0
    celsius: int = 20

    @property
    def run_log(self) -> Path:
        return self.outside / "runs"

    @property
    def repository(self) -> Path:
        return self.outside / "repository"

    @property
    def kit(self) -> Path:
        return self.outside / "kit"

    @property
    def lost_home(self) -> Path:
        return self.outside / "lost"

    @property
    def mail_log(self) -> Path:
        return self.outside / "mails"

    @property
    def logger_file(self) -> Path:
        return self.outside / "logger.csv"

    @property
    def journal(self) -> Path:
        return self.outside / "journal"

    @property
    def overlap_marker(self) -> Path:
        return self.outside / "overlap"


def edge_platform() -> Yaml:
    """The load of the test's host is no condition of the machines."""
    return {"platform": "endurance", "health": {"patience": "3650d"}}


def platform(settings: Settings) -> Yaml:
    receiver = settings.receiver_url
    edited = f"select id, {settings.edits} as edit from records"
    ledger: Yaml = {"from": "orders", "sql": edited, "to": ["service:db?table=orders&retention=36500d", "notices"]}
    ledger_name = f"ledger-{settings.renames}" if settings.renames else "ledger"
    return edge_platform() | {
        "alerts": {
            "after": f"{ALERT_AFTER_S}s",
            "to": [f"{receiver}/alerts"],
            "heartbeat": f"{receiver}/heartbeat",
            "heartbeat_every": "2s",
        },
        "backup": {"to": str(settings.repository), "every": NEVER, "keep_for": NEVER, "drill_every": 0},
        "topics": {
            "orders": {},
            "readings": {},
            "power": {},
            "notices": {"retention": "2d"},
            "payloads": {"retention": "forever"},
            "linked": {"retention": "forever"},
            "invoices": {"retention": "forever"},
            "rows": {"retention": "forever"},
            "entries": {"retention": "forever"},
        },
        "dashboards": {"power": {"topic": "power", "panels": [{"trend": "watts"}]}},
        "services": {"db": {"use": "postgresql", "vars": {"port": settings.database_port, "shared_buffers": "16MB"}}},
        "stages": {
            "hooks": {
                "from": "webhook:/orders",
                "listen": {"http": f"tcp://127.0.0.1:{settings.webhook_port}"},
                "raw": "payloads",
                "to": "orders",
            },
            ledger_name: ledger | ({"formerly": "ledger"} if settings.renames else {}),
            "notify": {"from": "notices", "to": f"{receiver}/notices#batch=100"},
            "counts": {
                "from": "orders",
                "window": "2s",
                "sql": f"select group_concat(id, ' ') as ids, {settings.edits} as edit from records",
                "to": "service:db?table=windows",
            },
            "sender": {
                "from": "orders",
                "sql": "select split_part(id, '-', 1) as key, id from records",
                "to": "by-sender",
            },
            "link": {
                "from": "by-sender",
                "sql": f"select id, previous.id, {settings.edits} as edit from records",
                "to": "linked",
            },
            "archive": {"from": "readings", "to": "service:db?table=readings"},
            "lake": {"from": "orders", "to": "parquet:lake/?every=1s&merge=daily"},
            "recent": {"from": "orders", "to": "parquet:recent/?every=1s&merge=daily&retention=15d"},
            "publish": {"from": "orders", "to": f"{settings.mqtt_url}/orders?payload=id"},
            **_device_stages(settings),
        },
        "tasks": {
            "tick": _task(settings, {"every": f"{TICK_S}s"}),
            "daily": _task(settings, {"cron": "0 0 * * *", "missed": "all"}),
            "billing": _task(settings, {"cron": "0 0 1 * *"}, "exec python billing.py"),
        },
    }


def _device_stages(settings: Settings) -> Yaml:
    from_text = "select text->>'id' as id from records where text != ''"
    on_arrival = "select id, time as time from records"  # accepts late arrivals
    return {
        "meters": {
            "from": "modbus://*/1?every=5s",
            "hosts": [f"meter-{number}=127.0.0.1:{port}" for number, port in enumerate(settings.modbus_ports)],
            "fields": {"watts": "holding 0 uint16"},
            "to": "power",
        },
        "plc": {
            "from": f"opc.tcp://127.0.0.1:{settings.opcua_port}",
            "fields": {"sample": SAMPLE_NODE},
            "sql": from_text,
            "to": "samples",
        },
        "gateway": {
            "from": f"{settings.mqtt_url}/spBv1.0/#?format=sparkplug&rebirth=true",
            "sql": from_text,
            "to": "metrics",
        },
        "scale": {
            "from": f"tcp://127.0.0.1:{settings.instrument_port}?columns=id",
            "sql": on_arrival,
            "to": "weights",
        },
        "logger": {"from": f"file:{settings.logger_file}?columns=id", "sql": on_arrival, "to": "rows"},
        "queue": {"from": f"{settings.redis_url}?stream={STREAM}", "to": "entries"},
    }


def shop(settings: Settings, release: str) -> Yaml:
    web = {"command": ["python", "web.py"], "proxy": settings.shop_port, "upgrade": {"healthy_for": "1s"}}
    mailer = {"command": ["python", "mailer.py", str(settings.mail_log)], "upgrade": {"healthy_for": "1s"}}
    journal = {
        "command": ["python", "journal.py", "${data_dir}", str(settings.journal), str(settings.overlap_marker)],
        "proxy": {"listen": settings.shop_port, "path": "/journal"},
        "data": True,
        "upgrade": {"healthy_for": "1s"},
    }
    services = {"web": web, "mailer": mailer, "journal": journal}
    return {"app": "shop", "env": {"SHOP_RELEASE": release}, "services": services}


def field_app(settings: Settings, release: str) -> Yaml:
    """`copy` tells the duplicates that MQTT may cause from those that the exactly-once stages after it must not."""
    on_edge = {"node": EDGE, "env": {"FIELD_RELEASE": release}, "upgrade": {"healthy_for": "1s"}}
    stamp = "select id, celsius, cast(time as text) as copy, time as time from records"  # accepts late arrivals
    return {
        "app": "field",
        "topics": {"buffer": {}},
        "alerts": {"rules": {"hot": {"topic": "buffer", "when": "celsius > 90", "for": "1s", "node": EDGE}}},
        "stages": {
            "sensors": {
                "from": f"{settings.mqtt_url}/sensors",
                "fields": {"id": "text", "celsius": "int"},
                "sql": stamp,
                "to": "buffer",
                **on_edge,
            },
            "uplink": {"from": "buffer", "to": "shared:readings", **on_edge},
        },
        "tasks": {
            "tick": _task(settings, {"every": f"{TICK_S}s"}) | {"node": EDGE},
            "daily": _task(settings, {"cron": "0 0 * * *"}) | {"node": EDGE},
        },
    }


def _task(settings: Settings, trigger: Yaml, work: str = "true") -> Yaml:
    script = f'[ "$1" = {MANUAL} ] || {LOG_RUN.format(settings.run_log)}; {work}'
    return {"command": ["sh", "-c", script], "trigger": trigger}
