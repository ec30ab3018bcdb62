"""The components that the system process needs to run units. Created by `assemble.py`."""

from msgspec import Struct

from headworks.host.clock import Clock
from headworks.store import Store
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.membership import Nodes
from headworks.system.cluster.topics.topics_start import NodeTopics
from headworks.system.journals.event_history import History
from headworks.system.loop.controller import Controller
from headworks.system.loop.state_store import StateStore
from headworks.system.processes.broker import Broker
from headworks.system.processes.console import Console
from headworks.system.processes.declared_topics import DeclaredTopics
from headworks.system.processes.sql_endpoint import SqlEndpoint
from headworks.system.proxy.reconciler import ProxyReconciler
from headworks.system.requests.new_config import StartupConfig
from headworks.system.runs.log_subscriptions import LogSubscriptions
from headworks.system.runs.rule_stages import RuleStages
from headworks.system.runs.spawn_request import Installation
from headworks.system.runs.usage_meter import Meter
from headworks.system.startup.version_trial import OwnVersion
from headworks.system.transport.sockets import ApiSockets
from headworks.system.unit_data.unit_data import UnitData


class SystemContext(Struct, frozen=True):
    """The components that the first turn may need. `serving.py` adds the rest."""

    home: str
    controller: Controller
    history: History
    state_store: StateStore
    boot_connection: BootConnection
    clock: Clock
    store: Store
    meter: Meter
    log_subscriptions: LogSubscriptions
    started_at: float
    unit_data: UnitData
    installation: Installation
    rule_stages: RuleStages
    broker: Broker
    topics: DeclaredTopics
    api_sockets: ApiSockets
    console: Console
    version: OwnVersion
    nodes: Nodes
    node_topics: NodeTopics
    proxy: ProxyReconciler
    sql: SqlEndpoint
    startup_configs: list[StartupConfig]
