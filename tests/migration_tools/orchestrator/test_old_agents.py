"""Compares the demand for an agent's upgrade with what the code of pykraft 0.14.0 does with operators' files."""

import json
import os
import subprocess
import sys
from collections import Counter

import pytest

from pykraft.config.errors import ConfigError
from pykraft.migration_tools.orchestrator.node_properties import Kind, Mode, SettingsError, parse
from tests.migration_tools.orchestrator.generated_clusters import generate
from tests.migration_tools.orchestrator.operators_files import FLAG, operators_nodes
from tests.support.profile import FIRST_SEED
from tools.release_history.commits import unpack
from tools.release_history.releases import since

pytestmark = [pytest.mark.integration, pytest.mark.nightly]

CLUSTERS = 200
OLD_AGENT = """
import json, sys
from pykraft.migration_tools.orchestrator.node_properties import Kind, Mode, NodeProperties

for kind, text, before, mode, given, zookeeper in json.load(sys.stdin):
    node = NodeProperties(Kind(kind), text, before)
    try:
        print(json.dumps([node.mode(runs=True), node.text_for(Mode(mode), given, zookeeper), node.original()]))
    except Exception:
        print("null")
"""


def zookeeper_settings(text):
    return {key: value for key, value in parse(text).items() if key.startswith("zookeeper.")}


def changes():
    """Yield each operator's node with a mode to which it can change, and the result of today's code."""
    for seed in range(FIRST_SEED, FIRST_SEED + CLUSTERS):
        for each in operators_nodes(generate(seed)[0], seed):
            for mode in Mode if each.node.kind is Kind.BROKER else (Mode.MIGRATION, Mode.KRAFT):
                try:
                    result = each.node.mode(runs=True), each.files().text_for(each.node_id, mode), each.node.original()
                except (ConfigError, SettingsError):
                    continue
                if abs(mode - result[0]) == 1 and parse(each.node.text).known.get(FLAG) != "":
                    yield each, mode, result


def test_an_upgrade_is_demanded_exactly_if_the_old_agent_misjudges_the_mode_or_writes_other_settings(tmp_path):
    unpack(since("0.14.0")[0].commit, tmp_path, "pykraft")
    cases = list(changes())
    requests = [
        (node.kind, node.text, node.before, mode, each.files().published_for(each.node_id), each.cluster.plan.zookeeper)
        for each, mode, _ in cases
        for node in [each.node]
    ]
    output = subprocess.check_output(
        [sys.executable, "-P", "-c", OLD_AGENT],
        input=json.dumps(requests),
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        text=True,
    )
    counts = Counter()
    for (each, mode, ours), request, line in zip(cases, requests, output.splitlines(), strict=True):
        old = json.loads(line)
        text = each.node.text_for(mode, *request[-2:])
        differs = old[0] != ours[0] or [*map(zookeeper_settings, old[1:])] != [
            *map(zookeeper_settings, (text, ours[2]))
        ]
        # The leading agent sees only what the node's agent has published.
        published = each.files(each.node.without_secrets())
        assert published.needs_agent_of_revision_3(each.node_id, mode) is differs, (mode, each.node)
        counts[differs] += 1
    assert min(counts[True], counts[False]) > CLUSTERS / 10
