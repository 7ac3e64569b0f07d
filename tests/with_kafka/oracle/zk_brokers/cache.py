"""Checks the metadata that a broker serves after each UpdateMetadata, using one Kafka release's ZkMetadataCache.

A new controller does not know which deletions a broker missed before the election, so a failover can leave a deleted
partition in the cache. That is accepted only if a second cache (the twin) keeps the partition too. The twin gets the
same requests, except that each new controller begins as Kafka's does: with all metadata in a request of type UNKNOWN.
"""

from functools import partial

from msgspec.structs import replace

from pykraft.core.migration.propagator import UPDATE_METADATA_VERSION, RequestType
from pykraft.protocol.uuids import uuid_to_text
from tests.support.situations import reached
from tests.with_kafka.oracle.zk_brokers.process import encoded


class Cache:
    """The metadata cache of one broker incarnation. `run` calls ZkCaches.java, and `report` records a problem."""

    def __init__(self, broker_id, release, run, story, report):
        self._run, self._run_twin = partial(run, broker_id=broker_id), partial(run, broker_id=-broker_id)
        self._story = story
        self._report = lambda finding: report(f"{finding}, on {release}")
        self._listed = self._run("start")
        self._run_twin("start")
        self._topics_at_start = dict(story.topics)
        self._awaits_new_controller = False
        self._leftovers = set()
        """The deleted topics and partitions that a failover left in this cache, as it would under Kafka's
        controller.
        """

    def note_failover(self):
        self._awaits_new_controller = True

    def apply(self, request, summary, *, has_rejected):
        """Apply an UpdateMetadata request, and check the resulting cache.

        Missing topics are tolerated if the broker `has_rejected` an earlier UpdateMetadata, since it would also lack
        them under Kafka's controller.
        """
        self._listed = self._run("request", **encoded(request, UPDATE_METADATA_VERSION))
        if "exception" in self._listed:
            self._report(f"exception: {self._listed['exception']}, for {summary}")
        if kept := self._story.topics.keys() & self._listed["ids_without_offsets"]:
            self._report(f"deleted offsets: of the existing topics {kept}, by {summary}")
        if self._listed["live_brokers"] and not has_rejected:
            self._check_nothing_is_hidden(summary)
        self._apply_to_twin(request)

    def note_response(self, request):
        """Note that the controller has got the response to an UpdateMetadata."""
        self._awaits_new_controller &= request.type != RequestType.FULL

    def _check_nothing_is_hidden(self, summary):
        """Report partitions that are missing from the broker's metadata cache.

        Existing topics are checked if the cache lists them, or if they already existed when the broker started.
        """
        story = self._story
        old_topics = [topic for topic_id, topic in self._topics_at_start.items() if topic_id in story.topics]
        reached("a restarted broker lists an old topic", old_topics)
        listed_ids = story.topics.keys() & self._listed["topic_ids"].values()
        for name, partition_count in {*old_topics, *(story.topics_as_created[topic_id] for topic_id in listed_ids)}:
            if hidden := {f"{name}-{number}" for number in range(partition_count)} - self._listed["metadata"].keys():
                self._report(f"hidden partitions: {sorted(hidden)} after {summary}")

    def _apply_to_twin(self, request):
        is_first_of_controller = request.type == RequestType.FULL and self._awaits_new_controller
        if is_first_of_controller:
            self._run_twin("request", **encoded(replace(request, type=RequestType.UNKNOWN), UPDATE_METADATA_VERSION))
        twin = self._run_twin("request", **encoded(request, UPDATE_METADATA_VERSION))
        if is_first_of_controller:
            sent = {
                f"{topic.topic_name}-{state.partition_index}"
                for topic in request.topic_states
                for state in topic.partition_states
            }
            for partition in (self._listed["metadata"].keys() & twin["metadata"].keys()) - sent:
                self._leftovers |= {partition, partition.rpartition("-")[0]}

    def check_end(self, image):
        """Report where the broker's metadata cache differs from `image`. Call this after the last request is
        delivered.
        """
        topics = image.topics_by_id.values()
        metadata = {
            f"{topic.name}-{number}": [state.leader, state.leader_epoch, list(state.replicas), list(state.isr), []]
            for topic in topics
            for number, state in topic.partitions.items()
        }
        self._compare("metadata", self._listed["metadata"], metadata)
        self._compare("topic id", self._listed["topic_ids"], {topic.name: uuid_to_text(topic.id) for topic in topics})
        live_brokers = dict.fromkeys(self._listed["live_brokers"], "live")
        self._compare("live broker", live_brokers, dict.fromkeys(image.brokers, "live"))

    def _compare(self, kind, found, wanted):
        for key in sorted((found.keys() - self._leftovers) | wanted.keys()):
            if found.get(key) != wanted.get(key):
                self._report(f"{kind}: {key} has {found.get(key)} instead of {wanted.get(key)}")
