"""Calls of confluent-kafka's AdminClient that outlast a change of the controller.

librdkafka remembers the controller of a ZooKeeper-mode cluster, and a broker can still name a former one. Unlike
Java's client, librdkafka does not retry after NOT_CONTROLLER. And until its first UpdateMetadata request, a broker
names no controller. If librdkafka gets that response, it lets the call time out instead of asking again.
"""

from confluent_kafka import KafkaError, KafkaException

from tests.support.waiting import until

DEADLINE_S = 120.0


def call_controller(method, *arguments, **options):
    """Call a method of an AdminClient, such as `admin.create_topics`, until the controller responds.

    Returns the results of the method's futures as a list, and raises any other error of theirs.
    """
    results = []

    def has_responded():
        if method.__self__.list_topics(timeout=DEADLINE_S).controller_id < 0:  # This refreshes the client's metadata.
            return False
        sent = method(*arguments, **options)
        futures = sent.values() if isinstance(sent, dict) else [sent]
        outcomes = [future.exception(DEADLINE_S) or future.result() for future in futures]
        if any(map(_is_not_controller, outcomes)):
            return False
        results.extend(future.result() for future in futures)
        return True

    until(has_responded, f"the controller responds to {method.__name__}", deadline_s=DEADLINE_S)
    return results


def _is_not_controller(outcome):
    if isinstance(outcome, dict):  # The result of an election has an error for each partition.
        return any(map(_is_not_controller, outcome.values()))
    error = outcome.args[0] if isinstance(outcome, KafkaException) else outcome
    return isinstance(error, KafkaError) and error.code() == KafkaError.NOT_CONTROLLER
