"""Helpers that turn a client's exception into an error code, and that wait for a change to become visible."""

from pykraft.protocol.errors import ErrorCode
from tests.client_libraries.targets import DEADLINE_S

CLIENTS = ("confluent", "kafka_python", "aiokafka")


def error_of(call):
    """Call a function, and return the Kafka error that its client raises, or NONE."""
    import aiokafka.errors
    import confluent_kafka
    import kafka.errors

    try:
        call()
    except confluent_kafka.KafkaException as error:
        return ErrorCode(error.args[0].code())
    except (kafka.errors.BrokerResponseError, aiokafka.errors.BrokerResponseError) as error:
        return ErrorCode(error.errno)
    return ErrorCode.NONE


def only(futures):
    """Return the result of the only future in a dictionary from confluent-kafka's admin client."""
    (future,) = futures.values()
    return future.result(DEADLINE_S)


def settle(target):
    """Wait until all brokers have applied the metadata changes so far, by creating two topics and waiting for them."""
    for _ in range(2):
        target.create_topic(replicas=1)
