"""Checks the test clusters themselves: each client can connect, and each injected fault takes effect."""

import pytest


@pytest.mark.parametrize("client", ["confluent", "kafka_python", "aiokafka"])
def test_each_python_client_can_produce_to_the_test_cluster(target, clients, client):
    topic = target.create_topic()
    producer = getattr(clients, f"{client}_producer")()
    if client == "confluent":
        offsets = []
        producer.produce(topic, b"x", on_delivery=lambda error, message: offsets.append(error or message.offset()))
        producer.flush(60)
        assert offsets == [0]
    elif client == "kafka_python":
        assert producer.send(topic, b"x").get(60).offset == 0
    else:
        assert clients.wait(producer.send(topic, b"x")).offset == 0
    getattr(clients, f"{client}_admin")()
    getattr(clients, f"{client}_consumer")()


@pytest.mark.faults
def test_heal_restores_the_full_isr_after_paused_cut_off_and_killed_brokers(target, clients):
    topic = target.create_topic(assignment=[[1, 2, 3]])
    target.broker(2).pause_replication()
    producer = clients.kafka_python_producer(acks=1, enable_idempotence=False)
    producer.send(topic, b"x").get(60)  # A follower stays in sync until it lacks a record.
    target.wait_partition(topic, lambda partition: sorted(partition.isr_nodes) == [1, 3])
    target.broker(1).cut_off()
    target.wait_partition(topic, lambda partition: partition.isr_nodes == [3])
    target.broker(3).kill()
    target.wait_partition(topic, lambda partition: partition.leader_id == -1)
    target.heal()
    assert sorted(target.partition(topic).isr_nodes) == [1, 2, 3]
