"""Lists the public Python names with their signatures and members, and the pytest plugin's fixtures and marks."""

from __future__ import annotations

import inspect
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Final

from tools.public_api import Listing
from tools.public_api.members import describe, find, members

MODULES: Final = (
    "pykraft",
    "pykraft.testing",
    *(f"pykraft.protocol.{name}" for name in ("api", "message", "fields", "layout")),
)
"""The modules whose `__all__` is public."""

NAMES: Final = (
    "pykraft.journal.file:read_journal",
    "pykraft.lab.admin:AdminShell",
    "pykraft.lab.clients:Workload",
    "pykraft.lab.cluster:Lab",
    "pykraft.lab.cluster:Node",
    "pykraft.lab.cluster:PykraftNode",
    "pykraft.lab.cluster:ZooKeeperNode",
    "pykraft.lab.jars:ensure",
    "pykraft.lab.process:Process",
    "pykraft.lab.quorum:Quorum",
    "pykraft.protocol.errors:ErrorCode",
    *(f"pykraft.testing.fake_zookeeper:{name}" for name in ("FakeZooKeeper", "Fault", "FaultKind", "On")),
)

RETURNED: Final = {
    "AdminShell.run_tool()": "pykraft.lab.admin:ToolResult",
    "KafkaMigration.controller": "pykraft.testing.migration.kafka_controllers:KafkaControllers",
    "PykraftNode.process": "pykraft.lab.process:EventProcess",
    "Workload.finish()": "pykraft.lab.clients:Accounts",
}
"""Maps public calls and attributes that need a real Kafka to the classes that they return.

The API listing inspects these classes instead of instances. Their members are public, but their names are not.
"""

NOT_CONSTRUCTED: Final = frozenset({
    "AsyncBroker", "AsyncCluster", "AsyncController", "AsyncHandle", "AsyncMigrationControl", "AsyncQuorum",
    "AsyncRule", "BrokerProperties", "Cluster", "Controller", "CrashRule", "DiskRule", "Handle", "Journal",
    "KafkaCluster", "KafkaMigration", "MigratingBroker", "ChaosReport", "ChaosRun", "Finding", "InjectedFault",
    "Replay", "Mark", "MigrationControl", "Node", "PykraftNode", "Request", "RequestRule", "Rule", "Rules",
    "MigratingControllers", "StartBrokers", "ZooKeeperNode", "ZooKeeperRule",
})  # fmt: skip
"""The classes whose constructors are not public. Users get their instances from a function or a fixture."""

DOCUMENTED: Final = {
    "RecordedLog": ("image", "history", "diagnose", "stats", "compare", "__iter__"),
    "LogRecord": ("offset", "epoch", "timestamp_ms", "version", "message"),
    "MetadataImage": ("offset", "epoch", "features", "brokers", "topics_by_name", "topic_configs", "metadata_version"),
    "Frame": ("header", "body", "trailing_bytes"),
    "Journal": ("__iter__", "on_change"),
    "Rules": (
        "__iter__",
        "__len__",
        "add",
        "check",
        "clear",
        "discard",
        "may_hold",
        "notify",
        "on_change",
        "rng",
        "see",
        "seen",
        "wait_for",
    ),
    "Mark": (),
}
"""The public members of partly public classes, as documented in docs/library.md and docs/reference/stability.md."""

FOR_COMMANDS: Final = (".broker_gate", "Quorum.of")
"""Members that are not public despite having no leading underscore. They are for pykraft's own code."""


def listing() -> Listing:
    offered = [f"{module}:{name}" for module in MODULES for name in getattr(find(module), "__all__", ())]
    found: Listing = {}
    for path in (*offered, *NAMES):
        if (value := find(path)) is None:
            continue
        dotted, name = path.replace(":", "."), path.partition(":")[2]
        if name in DOCUMENTED:
            found |= {dotted: ""} | members(dotted, value, DOCUMENTED[name])
        else:
            is_returned = name in NOT_CONSTRUCTED or path == "pykraft.testing:Quorum"
            found |= describe(dotted, value, constructor=not is_returned)
    for name, path in RETURNED.items():
        if (value := find(path)) is not None:
            found |= members(name, value)
    return {name: details for name, details in found.items() if not name.endswith(FOR_COMMANDS)} | _plugin()


def _plugin() -> Listing:
    plugin = find("pykraft.testing.pytest_plugin")
    found: Listing = {}
    for name, value in inspect.getmembers(plugin):
        # The first attribute is that of pytest 8.4 and later.
        marker = getattr(value, "_fixture_function_marker", None) or getattr(value, "_pytestfixturefunction", None)
        if marker is not None and not name.startswith("_"):
            found[f"fixture {marker.name or name}"] = f"= {marker.scope}"
    marks: list[str] = []
    if hasattr(plugin, "pytest_configure"):
        with ExitStack() as cleanups:
            config = SimpleNamespace(addinivalue_line=lambda _, line: marks.append(line), add_cleanup=cleanups.callback)
            plugin.pytest_configure(config)
    return found | {f"mark {line.partition('(')[0]}": "" for line in marks}
