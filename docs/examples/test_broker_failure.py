from confluent_kafka import Consumer, Producer


def test_no_order_is_lost_when_the_leader_dies(kraft_cluster):
    kraft_cluster.create_topic("orders", assignments=[[1, 2, 3]])  # broker 1 leads
    servers = {"bootstrap.servers": kraft_cluster.bootstrap_servers}

    producer = Producer({**servers, "enable.idempotence": True})
    producer.produce("orders", b"before")
    producer.flush()
    kraft_cluster.broker(1).kill()  # its session expires, and the controller elects broker 2
    producer.produce("orders", b"after")
    producer.flush()

    consumer = Consumer({**servers, "group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert [message.value() for message in consumer.consume(2, timeout=60)] == [b"before", b"after"]
    consumer.close()
