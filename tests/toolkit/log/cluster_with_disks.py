"""A model cluster whose brokers can lose their disks."""

from pykraft.core.controller.assign_replicas import assign_replicas_to_dirs
from pykraft.protocol.messages import assign_replicas_to_dirs_request as assignment
from tests.core.controller.cluster import directory_of
from tests.toolkit.log.model_cluster import ModelCluster

BROKERS = [1, 2, 3, 4]


class ClusterWithDisks(ModelCluster):
    """A cluster whose brokers have one or two log directories, and assign their replicas to them early or late."""

    def __init__(self, draw):
        self._disks = {node: [*range(draw.choice([1, 1, 2]))] for node in BROKERS}
        super().__init__(draw, BROKERS, has_elr=draw.random() < 0.5, is_unclean=draw.random() < 0.7)

    def directories(self, node):
        return [directory_of(node, number) for number in self._disks[node]]

    def replace_disk(self, node):
        disks = self._disks[node]
        disks[self.draw.randrange(len(disks))] = max(disks) + 1
        self.brokers[node].is_clean = False

    def unfence(self, node):
        if self.draw.random() < 0.7:
            self.assign_replicas(node)
        super().unfence(node)

    def assign_replicas(self, node):
        own = self.directories(node)
        for (topic_id, number), state in self.partitions().items():
            if node in state.replicas and state.directory(node) not in own:
                topics = [assignment.TopicData(topic_id, [assignment.PartitionData(number)])]
                directories = [assignment.DirectoryData(self.draw.choice(own), topics)]
                epoch = self.image.brokers[node].epoch
                self.run(assign_replicas_to_dirs, assignment.AssignReplicasToDirsRequestData(node, epoch, directories))
