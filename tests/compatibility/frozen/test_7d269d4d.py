"""A user's tests for 0.2.0. Never edit this file."""

from confluent_kafka import Producer


def send(cluster):
    results = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    producer.produce("orders", b"tea", on_delivery=lambda error, _: results.append(error and error.name()))
    producer.flush(60)
    return results


def test_a_producer_retries(kraft_cluster):
    kraft_cluster.create_topic("orders", assignments=[[1, 2, 3]])
    rule = kraft_cluster.on("Produce", error="NOT_ENOUGH_REPLICAS", times=2)
    assert send(kraft_cluster) == [None]
    rule.wait(60)


def test_a_producer_gives_up(kraft_cluster):
    kraft_cluster.create_topic("orders", 1)
    kraft_cluster.on("Produce", error="TOPIC_AUTHORIZATION_FAILED")
    assert send(kraft_cluster) == ["TOPIC_AUTHORIZATION_FAILED"]
