"""Compares the simulated ZooKeeper with a metadata image."""

import json
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.migration.comparison.znode_check.facts import DUAL_WRITTEN, differences, of_log
from pykraft.toolkit.migration.comparison.znode_check.zookeeper_facts import of_zookeeper
from pykraft.zookeeper.fake.tree import Tree


class Comparison:
    """An image and the znodes as they were at one moment, so that they can be compared outside the writer's task."""

    def __init__(self, image: MetadataImage, tree: Tree) -> None:
        self._wanted = of_log(image, DUAL_WRITTEN)
        self._znodes: dict[str, tuple[Any, int]] = {}
        self._children = defaultdict[str, list[str]](list)
        for path, node in tree.nodes.items():
            self._znodes[path] = json.loads(node.data) if node.data and node.data[:1] == b"{" else None, node.version
            self._children[path.rpartition("/")[0]].append(path)
        self._inexact = self._first_inexact(image)

    async def first_difference(self) -> str | None:
        """Describe the first difference between the image and the znodes, or return None if they agree."""
        found = differences(self._wanted, await of_zookeeper(self, DUAL_WRITTEN))
        for (aspect, subject), (wanted, held) in found.items():
            if wanted is None:
                return f"ZooKeeper still has {aspect} {subject}: {held}"
            return f"ZooKeeper lacks {aspect} {subject}: {wanted}"
        return self._inexact

    async def read_all(self, wanted: Sequence[str]) -> dict[str, tuple[Any, int]]:
        return {path: self._znodes[path] for path in wanted if path in self._znodes}

    async def children(self, *parents: str) -> list[str]:
        return [path for parent in parents for path in self._children[parent]]

    def _first_inexact(self, image: MetadataImage) -> str | None:
        """Check what pykraft's dual write keeps exactly, although the conformance suite leaves it to a controller."""
        for name, topic in image.topics_by_name.items():
            for number, each in topic.partitions.items():
                state, version = self._znodes.get(f"/brokers/topics/{name}/partitions/{number}/state", (None, 0))
                held = state and (tuple(state["isr"]), state.get("leader_recovery_state", 0))
                if held != (each.isr, each.leader_recovery_state):
                    return f"ZooKeeper lacks the ISR's order or the leader recovery state of {name}-{number}"
                if version < each.partition_epoch:
                    return f"the state of {name}-{number} has a version below its partition epoch"
        block, _ = self._znodes.get("/latest_producer_id_block", (None, 0))
        if int(block["block_start"] if block else 0) != max(0, image.producer_ids.next_producer_id):
            return f"ZooKeeper lacks the next producer id {image.producer_ids.next_producer_id}"
        return None
