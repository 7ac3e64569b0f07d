"""Generates the properties files of a migration by hand, with the leftovers and mistakes that guides lead to."""

from random import Random
from typing import NamedTuple

from pykraft.config.properties import Properties
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import ClusterFiles
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties
from tests.config.spellings import spell
from tests.toolkit.migration.orchestrator.generated_clusters import Cluster

FLAG = "zookeeper.metadata.migration.enable"
CONNECT = "zookeeper.connect"
IBP = "inter.broker.protocol.version"
PROTOCOLS = "listener.security.protocol.map"
LIKELY = (FLAG, CONNECT)
"""The settings on which guides differ most, and which therefore get half of the edits."""


class OperatorsNode(NamedTuple):
    """A node that an operator has taken to `stage`. `right` is the file that pykraft would have written instead."""

    cluster: Cluster
    node_id: int
    stage: Mode
    right: str
    node: NodeProperties

    def files(self, node=None):
        nodes = {**self.cluster.nodes, self.node_id: node or self.node}
        return ClusterFiles(nodes, self.cluster.plan, dict.fromkeys(nodes, True))

    def rollback_modes(self):
        """Return the modes in which a rollback starts the node. It only stops a controller in the end."""
        last = Mode.ZOOKEEPER if self.node.kind is Kind.BROKER else Mode.MIGRATION
        return [mode for mode in reversed(Mode) if last <= mode < self.node.mode(runs=True)]

    def rollback_files(self):
        """Return the text of each file that a rollback writes. Each restart also rewrites the backup."""
        node, texts = self.node, []
        for mode in self.rollback_modes():
            texts.append(self.files(node).text_for(self.node_id, mode))
            node = NodeProperties(node.kind, texts[-1], node.original())
        return texts


def operators_nodes(cluster, seed):
    """Yield the first broker and the first controller of a cluster, each in migration mode and in KRaft mode."""
    rng = Random(f"operator {seed}")
    for kind in Kind:
        node_id = min(each for each, node in cluster.nodes.items() if node.kind is kind)
        texts = {mode: cluster.files.text_for(node_id, mode) for mode in Mode}
        keys = _changed_keys(texts.values())
        for stage in Mode.MIGRATION, Mode.KRAFT:
            text = _edited(rng, keys, texts[stage], texts[Mode(stage - 1)])
            backup = _backup(rng, keys, texts[Mode.ZOOKEEPER]) if kind is Kind.BROKER else None
            yield OperatorsNode(cluster, node_id, stage, texts[stage], NodeProperties(kind, text, backup))


def _changed_keys(texts):
    """Return the keys that a migration adds, changes or removes in these files of one node."""
    files = [dict(Properties(text)) for text in texts]
    return sorted(key for key in set().union(*files) if len({file.get(key) for file in files}) > 1)


def _edited(rng, keys, right, previous):
    """Return the `right` file of a stage, in which a few settings are kept, removed, emptied or set to the default."""
    settings, kept = dict(Properties(right)), Properties(previous)
    if rng.random() < 0.15:  # The operator only adds the new settings.
        settings = {**kept, **settings}
    if rng.random() < 0.1 and PROTOCOLS in settings:  # The operator replaces the map with that of a guide.
        names = settings.get("controller.listener.names", "").upper().split(",")
        entries = [each for each in settings[PROTOCOLS].split(",") if each.split(":")[0].strip().upper() in names]
        settings[PROTOCOLS] = ",".join(["PLAINTEXT:PLAINTEXT", *entries])
    for _ in range(rng.choice([1, 1, 2, 2, 3, len(keys)])):
        key = rng.choice(rng.choice([keys, LIKELY]))
        default = BROKER_CONFIGS[key].default if key in BROKER_CONFIGS else None
        settings[key] = rng.choice([kept.get(key), kept.get(key), None, "", default])
    return spell(rng, {key: value for key, value in settings.items() if value is not None})


def _backup(rng, keys, original):
    """Return the file that the operator has saved: mostly the original, and sometimes an older or a wrong one."""
    file = Properties(original)
    if (draw := rng.random()) < 0.1:
        file[IBP] = rng.choice(["2.8", "3.3", "3.6"])
    elif draw < 0.15:
        file["controller.listener.names"] = "CONTROLLER"
    elif draw < 0.3:
        return _edited(rng, keys, original, original)
    return str(file)
