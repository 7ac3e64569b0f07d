# A ZooKeeper cluster of three brokers that pykraft migrates: docker compose --file docs/examples/compose.yaml up
# Clients on this machine connect to localhost:9092.
# All data is in anonymous volumes, so the five services keep it or lose it together. If you name one volume, name all
# five: a controller with old data refuses a ZooKeeper that has begun a new cluster.
name: pykraft-migration

x-broker: &broker
  image: apache/kafka:3.9.1
  # Compose stops services in the reverse order. A migrating broker needs the controller for its controlled shutdown.
  depends_on: [zookeeper, pykraft]
  stop_grace_period: 60s
  volumes: ["./broker.properties:/etc/kafka/broker.properties:ro,z", /var/lib/kafka/data]

services:
  zookeeper:
    image: apache/kafka:3.9.1
    command: [/opt/kafka/bin/zookeeper-server-start.sh, /etc/kafka/zookeeper.properties]
    volumes: ["./zookeeper.properties:/etc/kafka/zookeeper.properties:ro,z", /var/lib/kafka/data]

  pykraft:
    build:
      context: ../..
      dockerfile: Containerfile
    depends_on: [zookeeper]
    environment:
      KAFKA_PROCESS_ROLES: controller
      KAFKA_NODE_ID: "3000"
      KAFKA_LISTENERS: CONTROLLER://pykraft:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 3000@pykraft:9093
      KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ZOOKEEPER_METADATA_MIGRATION_ENABLE: "true"
    ports: ["9404:9404"]
    volumes: [/data]

  broker-0:
    <<: *broker
    command:
      - /opt/kafka/bin/kafka-server-start.sh
      - /etc/kafka/broker.properties
      - --override=broker.id=0
      - --override=listeners=PLAINTEXT://:19092,HOST://:9092
      - --override=advertised.listeners=PLAINTEXT://broker-0:19092,HOST://localhost:9092
    ports: ["9092:9092"]

  broker-1:
    <<: *broker
    command:
      - /opt/kafka/bin/kafka-server-start.sh
      - /etc/kafka/broker.properties
      - --override=broker.id=1
      - --override=listeners=PLAINTEXT://:19092,HOST://:9094
      - --override=advertised.listeners=PLAINTEXT://broker-1:19092,HOST://localhost:9094
    ports: ["9094:9094"]

  broker-2:
    <<: *broker
    command:
      - /opt/kafka/bin/kafka-server-start.sh
      - /etc/kafka/broker.properties
      - --override=broker.id=2
      - --override=listeners=PLAINTEXT://:19092,HOST://:9096
      - --override=advertised.listeners=PLAINTEXT://broker-2:19092,HOST://localhost:9096
    ports: ["9096:9096"]
