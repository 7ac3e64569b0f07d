"""Recovers Apache Kafka's nodes with the steps that `log recover` prints, and checks that no message is lost."""

import json
import os
import shutil
from functools import partial

import pytest
from kazoo.client import KazooClient

import pykraft
from pykraft.cli.main import main
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.lab import jars, tools
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.facts import read_tree
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from tests.support.profile import chosen
from tests.toolkit.log.plain_client import PlainClient, until
from tests.toolkit.log.recovery_operator import paste
from tests.with_kafka.kafka.recovery_nodes import run_printed

QUICK = {"broker.session.timeout.ms": 6000, "broker.heartbeat.interval.ms": 500}


def recover(capsys, *words):
    capsys.readouterr()
    assert main(["log", "recover", *map(str, words), "--json"]) == 0
    return json.loads(capsys.readouterr().out)


def replace_directory(source, target):
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target)


def require_messages(client, via, topic, *acknowledged):
    client.write(via, topic, b"after")
    client.wait_state(via, topic, lambda state: {*state.isr_nodes} == {*state.replica_nodes}, "all are in sync")
    assert client.read(via, topic) == {*acknowledged, b"after"}


@pytest.mark.parametrize("version", chosen("3.9.1", nightly=["4.4.0"]))
def test_recovery_keeps_all_messages_despite_a_lost_broker_and_a_torn_page(version, tmp_path, kafka_class_path, capsys):
    """Unclean leader election is enabled, and the broker with the lagging replica starts first."""
    jars.ensure(version)
    with Lab(tmp_path, version) as lab:
        cluster_id, settings = new_cluster_id(), QUICK | {"unclean.leader.election.enable": "true"}
        controller = lab.kraft_controller(3000, cluster_id, extra=settings, wait=False)
        start = partial(lab.kraft_broker, cluster_id=cluster_id, extra=QUICK, wait=False)
        nodes = {each: start(each, controllers=f"3000@{controller.address}") for each in (1, 2, 3)}
        client = PlainClient({each: node.port for each, node in nodes.items()})
        client.wait_brokers(2, 3)
        client.create(2, "lagging", [1, 2, 3], min_isr=2)
        client.create(2, "torn", [2, 1], min_isr=2)
        values = [b"%3000d" % each for each in range(20)]
        client.write(2, "lagging", b"first")
        for value in values:
            client.write(2, "torn", value)
        nodes[1].stop()
        for value in values:
            client.write(2, "lagging", value)
        for node in (controller, nodes[2], nodes[3]):
            node.kill()
        data, one, two, three = (node.folder / "data" for node in (controller, *nodes.values()))
        with (two / f"torn-0/{0:020}.log").open("r+b") as file:
            file.seek(4 * 4096)
            file.write(bytes(4096))
        shutil.rmtree(data)
        shutil.rmtree(three)

        found = recover(capsys, one, two, "--lost-broker", 3, "--node-id", 3000, "--to", data)
        paste("\n".join(found["steps"]).replace("KAFKA_USER=kafka", f"KAFKA_USER={os.geteuid()}"))
        controller.process.start()
        nodes[1].process.start()
        client.wait_state(1, "lagging", lambda state: state.leader_id < 0, "it waits for broker 2")
        nodes[2].process.start()
        client.ports[3] = start(3, controllers=f"3000@{controller.address}").port
        require_messages(client, 1, "lagging", b"first", *values)
        require_messages(client, 1, "torn", *values)
        run_printed("\n".join(found["steps"]), "kafka-configs.sh", version, BROKER=nodes[1].address)
        assert "unclean" not in str(pykraft.open_log(data).image().configs)


@pytest.mark.nightly
def test_a_rollback_keeps_all_messages_after_recovery_from_a_log_that_is_behind_zookeeper(
    kafka_migration_factory, tmp_path, request, capsys
):
    request.addfinalizer((m := kafka_migration_factory(controller="kafka")).stop)
    client = PlainClient({each: m.lab.nodes[f"broker-{each}"].port for each in (1, 2)})
    # In ZooKeeper mode only the controller creates topics, and either broker can win that election.
    client.create(read_tree(m.lab.nodes["zookeeper"].address)["/controller"].json()["brokerid"], "before", [1, 2])
    m.advance("dual-write")
    controller = m.lab.nodes["controller-3000"]
    shutil.copytree(data := controller.folder / "data", tmp_path / "older")
    client.create(1, "late", [2, 1])
    for topic in ("before", "late"):
        client.write(1, topic, b"first")
    for each in m.brokers:
        each.stop()
    controller.kill()
    disks = [m.lab.nodes[f"broker-{each}"].folder / "data" for each in (1, 2)]
    for lost in (data, *(disk / METADATA_DIRECTORY for disk in disks)):
        shutil.rmtree(lost)

    found = recover(capsys, tmp_path / "older", *disks, "--to", data)
    assert (found["migration_state"], found["restored_topics"]) == ("MIGRATION", ["late"])
    paste("\n".join(found["steps"]))
    controller.start()
    for each in m.brokers:
        each.start(wait=False)
    for topic in ("before", "late"):
        require_messages(client, 1, topic, b"first")
    m.rollback()
    m.broker(2).stop()
    for topic in ("before", "late"):
        client.wait_state(1, topic, lambda state: state.isr_nodes == [1], "the ISR has shrunk")
        client.write(1, topic, b"alone")
    m.broker(2).start()
    for topic in ("before", "late"):
        require_messages(client, 1, topic, b"first", b"alone")


@pytest.mark.nightly
@pytest.mark.parametrize(("version", "is_dynamic"), [("3.9.1", False), ("4.4.0", True)])
def test_recovery_from_a_log_that_is_behind_the_brokers_disks_keeps_all_messages(
    version, is_dynamic, tmp_path, kafka_class_path, capsys
):
    jars.ensure(version)
    with Lab(tmp_path, version) as lab:
        cluster_id, port = new_cluster_id(), free_port()
        quorum = f"{HOST}:{port}" if is_dynamic else f"3000@{HOST}:{port}"
        dynamic = {"controller.quorum.voters": None, "controller.quorum.bootstrap.servers": quorum}
        controller = lab.kraft_controller(
            3000, cluster_id, port=port, extra=QUICK | (dynamic if is_dynamic else {}), start=False
        )
        arguments = ["--cluster-id", cluster_id, "--config", str(controller.folder / "server.properties")]
        tools.run(tools.STORAGE, "format", *arguments, *["--standalone"] * is_dynamic, version=version)
        controller.process.start()
        brokers = {
            each: lab.kraft_broker(each, cluster_id, quorum, extra=QUICK, wait=False, dynamic_quorum=is_dynamic)
            for each in (1, 2)
        }
        client = PlainClient({each: node.port for each, node in brokers.items()})
        client.wait_brokers(1, 2)
        for topic, replicas in (("ids", [1]), ("epochs", [1, 2]), ("isr", [1, 2])):
            client.create(1, topic, replicas)
        for topic in ("ids", "epochs", "isr"):
            client.wait_state(1, topic, lambda state: state.leader_id > 0, "it has a leader")
        shutil.copytree(controller.folder / "data", tmp_path / "survivor")

        client.create(1, "late", [1])
        for topic in ("ids", "late", "isr"):
            client.write(1, topic, b"first")
        for order in [[2, 1], [1, 2]] * 2:
            client.reassign(1, "epochs", order)
            until(lambda: client.elect(1, "epochs") or client.state(1, "epochs").leader_id == order[0], "a move")  # noqa: B023
        client.write(1, "epochs", b"first")
        brokers[2].stop()
        client.write(1, "isr", b"only on 1")
        brokers[1].kill()
        controller.kill()
        disks = [node.folder / "data" for node in brokers.values()]
        for disk in disks:
            shutil.rmtree(disk / METADATA_DIRECTORY)

        found = recover(capsys, tmp_path / "survivor", *disks, "--to", tmp_path / "recovered")
        assert {"topic": "isr", "partition": 0, "leader": 1, "old_isr": [1, 2]} in found["repaired_partitions"]
        assert found["restored_topics"] == ["late"]
        assert (found["unchecked_partitions"], found["missing_brokers"]) == ([], [1, 2])
        paste("\n".join(found["steps"]))
        replace_directory(tmp_path / "recovered", controller.folder / "data")
        controller.process.start()
        brokers[2].process.start()  # The replica that lacks a message comes first.
        client.wait_state(2, "isr", lambda state: state.leader_id < 0, "it waits for broker 1")
        brokers[1].process.start()
        client.wait_brokers(1, 2)
        require_messages(client, 1, "late", b"first")
        require_messages(client, 1, "ids", b"first")
        require_messages(client, 1, "epochs", b"first")
        require_messages(client, 1, "isr", b"first", b"only on 1")


@pytest.mark.nightly
def test_recovery_keeps_the_intact_copy_of_a_replica_that_was_moving_between_log_dirs(
    tmp_path, kafka_class_path, capsys
):
    """Each replica has an intact and a truncated copy. The metadata log points to the truncated one's directory."""
    with Lab(tmp_path, "3.9.1") as lab:
        cluster_id, disks = new_cluster_id(), tmp_path / "disks"
        controller = lab.kraft_controller(3000, cluster_id, extra=QUICK, wait=False)
        one, two = disks / "one", disks / "two"
        broker = lab.kraft_broker(
            1, cluster_id, f"3000@{controller.address}", extra=QUICK | {"log.dirs": f"{one},{two}"}, wait=False
        )
        client, values = PlainClient({1: broker.port}), [b"%d" % each for each in range(5)]
        client.wait_brokers(1, 1)
        data, suffix = controller.folder / "data", f".{'0f' * 16}-future"
        topics = {"torn-current": ("", suffix), "torn-future": (suffix, "")}
        for topic in topics:
            client.create(1, topic, [1])
            for value in values:
                client.write(1, topic, value)

        def directories(log):
            image = pykraft.open_log(log).image()
            return [image.topics_by_name[each].partitions[0].directory(1) for each in topics]

        ids = {each: read_meta_properties(each).directory_id for each in (one, two)}
        until(lambda: {*directories(data)} <= {*ids.values()}, "the log names the directories")
        broker.kill()
        controller.kill()
        whole = []
        for topic, (torn_suffix, whole_suffix) in topics.items():
            [torn] = disks.glob(f"*/{topic}-0")
            whole.append(other := two if torn.parent == one else one)
            shutil.copytree(torn, other / f"{topic}-0{whole_suffix}")
            with (torn / f"{0:020}.log").open("r+b") as file:
                file.truncate(100)
            torn.rename(f"{torn}{torn_suffix}")

        archive = shutil.make_archive(tmp_path / "broker", "gztar", disks)
        found = recover(capsys, data, archive, "--to", tmp_path / "recovered")
        assert directories(tmp_path / "recovered") == [ids[each] for each in whole]
        paste("\n".join(found["steps"]).replace(archive, str(disks)))
        replace_directory(tmp_path / "recovered", data)
        controller.process.start()
        broker.process.start()
        for topic in topics:
            require_messages(client, 1, topic, *values)


@pytest.mark.nightly
def test_recovery_of_combined_broker_and_controller_nodes_keeps_all_messages(tmp_path, kafka_class_path, capsys):
    """All three nodes are killed. Node 2 then loses its metadata log, and node 3 its whole data directory."""
    cluster_id, ports = new_cluster_id(), {each: (free_port(), free_port()) for each in (1, 2, 3)}
    client = PlainClient({each: port for each, (port, _) in ports.items()})
    with Lab(tmp_path, "3.9.1") as lab:

        def start(node_id, voter_ids, **more):
            own, is_voter = f"PLAINTEXT://{HOST}:{ports[node_id][0]}", node_id in voter_ids
            extra = {
                "process.roles": "broker" + ",controller" * is_voter,
                "listeners": own + f",CONTROLLER://{HOST}:{ports[node_id][1]}" * is_voter,
                "advertised.listeners": own,
            }
            voters = ",".join(f"{each}@{HOST}:{ports[each][1]}" for each in voter_ids)
            return lab.kraft_broker(node_id, cluster_id, voters, extra=QUICK | extra | more, wait=False)

        nodes = [start(each, ports) for each in ports]
        client.wait_brokers(1, 3)
        client.create(1, "orders", [1, 2, 3], min_isr=2)
        client.write(1, "orders", b"first")
        for node in nodes:
            node.kill()
        one, two, three = (node.folder / "data" for node in nodes)
        shutil.rmtree(two / METADATA_DIRECTORY)
        shutil.rmtree(three)

        found = recover(capsys, one, two, "--lost-broker", 3, "--to", tmp_path / "recovered")
        assert found["combined_nodes"] == [1, 2, 3]
        paste("\n".join(found["steps"]))
        start(1, [1], **{"metadata.log.dir": tmp_path / "recovered"})
        start(2, [1])
        start(3, [1])
        require_messages(client, 1, "orders", b"first")


@pytest.mark.nightly
def test_recovery_during_a_migration_keeps_all_messages(tmp_path, kafka_class_path, capsys):
    """Recovery from a log as recent as ZooKeeper resumes the migration. An older log requires a rollback."""
    with Lab(tmp_path, "3.9.1") as lab:
        zookeeper, port = lab.zookeeper().address, free_port()
        broker = lab.zk_broker(1, zookeeper, controllers=f"3000@{HOST}:{port}", extra=QUICK)
        client = PlainClient({1: broker.port})
        client.create(1, "before", [1])
        client.write(1, "before", b"first")
        controller = lab.kraft_controller(
            3000, read_tree(zookeeper)["/cluster/id"].json()["id"], port=port, zookeeper=zookeeper, extra=QUICK
        )
        data = controller.folder / "data"

        def offset_in_zookeeper():
            return read_tree(zookeeper)["/migration"].json()["kraft_metadata_offset"]

        def create_and_write(topic):
            client.create(1, topic, [1])
            client.write(1, topic, b"first")
            until(lambda: f"/brokers/topics/{topic}" in read_tree(zookeeper), "the dual write")

        until(lambda: "/migration" in read_tree(zookeeper) and offset_in_zookeeper() > 0, "the copy")
        shutil.copytree(data, tmp_path / "older")
        create_and_write("during")
        broker.kill()
        controller.kill()
        found = recover(capsys, data, "--unchecked-broker", 1, "--to", tmp_path / "recovered")
        assert found["migration_state"] == "MIGRATION"
        assert offset_in_zookeeper() <= found["last_offset"]
        replace_directory(tmp_path / "recovered", data)
        controller.process.start()
        until(lambda: "/brokers/ids/1" not in read_tree(zookeeper), "the end of the broker's session")
        broker.process.start()
        create_and_write("recovered")
        require_messages(client, 1, "during", b"first")
        assert "recovered" in pykraft.open_log(data).image().topics_by_name

        broker.stop()
        controller.kill()
        found = recover(capsys, tmp_path / "older", "--unchecked-broker", 1, "--to", tmp_path / "unused")
        assert offset_in_zookeeper() > found["last_offset"]
        session = KazooClient(zookeeper)
        session.start()
        for path in ("/controller", "/migration"):
            session.delete(path)
        session.set("/controller_epoch", b"%d" % (int(session.get("/controller_epoch")[0]) + found["epoch"]))
        session.stop()
        session.close()
        shutil.rmtree(broker.folder / "data" / METADATA_DIRECTORY, ignore_errors=True)
        lab.zk_broker(1, zookeeper)
        for topic in ("before", "during", "recovered"):
            require_messages(client, 1, topic, b"first")
