"""A rollback that an operator begins by hand and pykraft finishes, for simulated and for real brokers."""

import json

from pykraft.zookeeper import paths

DEADLINE_S = 120


def finish_a_rollback_by_hand(m, also_deleted):
    """Delete /controller after a quorum with many elections, roll back, and require a leader election (KAFKA-20488)."""

    def state(zookeeper):
        return json.loads(zookeeper.get(paths.topic_partition_state("fresh", 0)))

    m.advance("quorum")
    m.controllers.stop()
    file = m.controllers.log_dirs[0] / "__cluster_metadata-0" / "quorum-state"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"leaderEpoch": 40, "leaderId": -1, "votedId": -1}))
    m.controllers.start()
    m.advance("dual-write")
    m.controller.create_topic("fresh", assignments=[[1, 2]])
    assert m.zk_diff(timeout_s=DEADLINE_S) == []
    m.controllers.stop()
    for path in *also_deleted, paths.CONTROLLER:
        m.zookeeper.delete(path)
    assert state(m.zookeeper)["controller_epoch"] > int(m.zookeeper.get(paths.CONTROLLER_EPOCH))
    m.rollback()
    leader = state(m.zookeeper)["leader"]
    m.broker(leader).kill()
    m.zookeeper.wait(lambda zookeeper: state(zookeeper)["leader"] == 3 - leader, DEADLINE_S)
