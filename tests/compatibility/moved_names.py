"""A pytest plugin that adds aliases for renamed internal names, so that the last release's tests can import them.

pykraft is imported only when the session starts, because pytest must load pykraft's own plugin before the package.
"""

import sys
from pkgutil import resolve_name

RENAMED = {
    "pykraft.controller.parts": "pykraft.controller.time_slices",
    "pykraft.server.fenced": "pykraft.server.forced_fencing",
    "pykraft.server.refusals": "pykraft.server.join_failures",
    "pykraft.server.migration.refusals": "pykraft.server.migration.older_log_znodes",
    "pykraft.migration_tools.orchestrator.release": "pykraft.migration_tools.orchestrator.zookeeper_handback",
    "pykraft.controller.heartbeats:Move": "pykraft.controller.heartbeats:Transition",
    "pykraft.controller.configs.kafka_checks:tolerated": (
        "pykraft.controller.configs.kafka_checks:kafka_rejection_reasons"
    ),
    "pykraft.controller.migration_differences:Differences": (
        "pykraft.controller.migration_differences:DifferencePolicy"
    ),
    "pykraft.migration.claim:Recording": "pykraft.migration.claim:ClaimRecordUpdate",
    "pykraft.security.login:Login": "pykraft.security.login:SaslServerAuthenticator",
    "pykraft.security.kerberos:explained": "pykraft.security.kerberos:call_gssapi",
    "pykraft.migration_tools.orchestrator.failover:brokers_behind": (
        "pykraft.migration_tools.orchestrator.failover:brokers_not_following"
    ),
    "pykraft.conformance.endpoint.connection_cases:CASES": "pykraft.conformance.endpoint.fixed_cases:CASES",
    "pykraft.server.refusals:Refusals": "pykraft.server.join_failures:JoinFailureReporter",
    "pykraft.controller.heartbeats:Wish": "pykraft.controller.heartbeats:RequestedState",
    "pykraft.controller.heartbeats:HEARTBEAT_MOVES": "pykraft.controller.heartbeats:HEARTBEAT_TRANSITIONS",
    "pykraft.controller.heartbeats:EXPIRY_MOVES": "pykraft.controller.heartbeats:EXPIRY_TRANSITIONS",
    "pykraft.conformance.endpoint.generator.episodes:Step": (
        "pykraft.conformance.endpoint.generator.episodes:SentRequest"
    ),
    "pykraft.conformance.endpoint.trees:Difference": "pykraft.conformance.endpoint.trees:FieldDifference",
    "pykraft.ui.beside": "pykraft.ui.page_process",
    "pykraft.ui.beside:dealt_with": "pykraft.ui.page_process:completed_requests",
}
"""Maps each former internal name to its current name. Both have the form `MODULE` or `MODULE:NAME`."""


def pytest_sessionstart():
    for former, current in RENAMED.items():
        found = resolve_name(current)
        owner, _, name = former.replace(":", ".").rpartition(".")
        setattr(resolve_name(owner), name, found)
        if ":" not in former:
            sys.modules[former] = found


def pytest_collection_finish():
    """Add a no-op `pause_from` to the release's `FakeChannels`, because today's controller calls that method."""
    if helpers := sys.modules.get("tests.migration.migrating_controller"):
        helpers.FakeChannels.pause_from = lambda _self, _offset: None
