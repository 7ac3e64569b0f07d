"""Removes the documented differences between Kafka and pykraft from the outcomes of an operation.

Each method removes one difference, so whatever remains unequal is undocumented. The methods use only the operations,
their outcomes and the log, and none of pykraft's migration code.
"""

from copy import deepcopy

from pykraft.core.controller.migration_differences import Difference
from pykraft.zookeeper import paths

UNKNOWN, INCREMENTAL, FULL = range(3)
DELETED = -2
_SYNCS = ("copy", "failover")


class Explanations:
    """Removes the documented differences from Kafka's and pykraft's outcomes, keeping state across one migration."""

    def __init__(self):
        self._trees = {}, {}
        self._returned = self._facts = None
        self._replicas, self._removed, self._names_seen = set(), set(), set()

    def remove_listed(self, kafka, pykraft, facts):
        """Remove the documented differences from both outcomes in place, and return those that occurred."""
        kind, *arguments = kafka["operation"]
        self._returned = str(arguments[0]) if kind == "unfence" else None
        self._facts, used = facts, []
        earlier, self._replicas = self._replicas, set(map(tuple, facts["replicas"]))
        self._removed |= {each[:3] for each in earlier - self._replicas}
        self._names_seen |= {name for _, name, *_ in self._replicas}
        for difference in (
            Difference.RECREATED_TOPIC,
            Difference.FULL_REQUESTS,
            Difference.STRAY_REPLICA,
            Difference.DELETION_REQUESTS,
            Difference.FENCED_BROKER_LISTED,
            Difference.ESCAPED_ADDRESS,
            Difference.TOKEN_NOT_ANNOUNCED,
            Difference.LAST_QUOTA,
            Difference.REWRITES,
        ):
            before = deepcopy((kafka, pykraft)) if kafka != pykraft else None
            getattr(self, f"_{difference.name.lower()}")(kafka, pykraft)
            if before not in (None, (kafka, pykraft)):
                used.append(difference)
        return used

    def _recreated_topic(self, _kafka, pykraft):
        """Ignore pykraft's initial requests to a returning broker if they delete replicas removed while it was away.

        A restarted broker is told of deleted topics once, after its first metadata, and only if their names are free.
        """
        requests = pykraft["requests"].get(self._returned, [])
        lost = {each for each in self._removed if each[0] == self._returned}
        self._removed -= lost
        while requests and _deletes(requests[0]) and _stopped(requests[0], self._returned) <= lost:
            del requests[0]
        names_in_use = {name for _, name, *_ in self._replicas}
        free_names = self._names_seen - names_in_use
        late = next((each for each in requests[1:] if _deletes_only(each, free_names)), None)
        requests[1:] = [each for each in requests[1:] if each is not late]

    def _full_requests(self, kafka, pykraft):
        for broker, requests in kafka["requests"].items() if kafka["operation"][0] in _SYNCS else ():
            if requests and requests[0] | {"type": FULL} == requests[-1]:
                _as_full(requests, pykraft["requests"][broker])

    def _stray_replica(self, kafka, pykraft):
        if kafka["operation"][0] not in ("unfence", "shut-down"):
            return
        for broker, requests in kafka["requests"].items():
            if not requests or not requests[0]["topic_states"]:
                continue
            if broker == self._returned:
                _as_full(requests, pykraft["requests"][broker])
                continue
            requests[0]["topic_states"] = []
            unchanged = deepcopy(requests[-1]) if self._returned and requests[1:] else None
            for request in requests[1:]:
                _keep(request, lambda partition: partition in self._facts["changed"])
            if unchanged:  # The returning broker's replicas are no longer offline.
                _keep(unchanged, lambda partition: partition not in self._facts["changed"])
                requests.append(unchanged)
            requests[1:] = [each for each in requests[1:] if each["topic_states"]]

    def _deletion_requests(self, kafka, _pykraft):
        for requests in kafka["requests"].values():
            if requests and _is_deletion(requests[0]):
                (topic,) = requests[0]["topic_states"]
                topic["topic_id"] = self._trees[0][paths.topic(topic["topic_name"])]["topic_id"]
                for state in topic["partition_states"]:
                    state["offline_replicas"] = [b for b in state["replicas"] if b not in state["offline_replicas"]]
                requests.reverse()

    def _fenced_broker_listed(self, kafka, pykraft):
        for broker, requests in pykraft["requests"].items():
            if len(requests) > len(kafka["requests"][broker]) and self._ends_offline_replicas(requests[-1]):
                del requests[-1]  # Kafka sends these partitions only if the broker returns in ZooKeeper mode.
        fenced = self._facts["fenced"]
        for request in (each for requests in kafka["requests"].values() for each in requests):
            if request["api"] == "UpdateMetadata":
                request["live_brokers"] = [each for each in request["live_brokers"] if each["id"] not in fenced]
                for state in _states(request):
                    offline = {*fenced, *state["offline_replicas"]}
                    state["offline_replicas"] = [each for each in state["replicas"] if each in offline]

    def _ends_offline_replicas(self, request):
        """Return whether `request` is an UpdateMetadata that only marks a returning broker's replicas as online."""
        if self._returned is None or request["api"] != "UpdateMetadata":
            return False
        returned = int(self._returned)
        return all(
            returned in state["replicas"]
            and returned not in state["offline_replicas"]
            and [topic["topic_id"], state["partition_index"]] not in self._facts["changed"]
            for topic in request["topic_states"]
            for state in topic["partition_states"]
        ) and bool(request["topic_states"])

    def _escaped_address(self, kafka, _pykraft):
        if znode := kafka["znodes"].pop(f"{paths.CONFIG_IPS}/%3A%3A1", None):
            kafka["znodes"][f"{paths.CONFIG_IPS}/::1"] = znode
        for _, content in kafka["notifications"]:
            if _announced(content) == f"{paths.CONFIG_IPS}/%3A%3A1":
                content["entity_path"] = "ips/::1"

    def _token_not_announced(self, _kafka, pykraft):
        prefix = paths.DELEGATION_TOKEN_CHANGE_PREFIX
        pykraft["notifications"] = [each for each in pykraft["notifications"] if each[0] != prefix]

    def _last_quota(self, kafka, pykraft):
        for path, znode in list(pykraft["znodes"].items()):
            is_quota = "/clients/" in path or path.startswith(paths.CONFIG_IPS)
            if is_quota and path not in kafka["znodes"] and _meaning(znode) is None:
                for tree in self._trees:
                    tree[path] = None
                _drop(pykraft, path)

    def _rewrites(self, kafka, pykraft):
        """Normalize both outcomes in place: if their znode writes differ, drop no-op writes and znode versions."""
        is_equal = (kafka["znodes"], kafka["notifications"]) == (pykraft["znodes"], pykraft["notifications"])
        if kafka["operation"] == ["copy"]:  # An empty config may be deleted before it is first seen.
            pykraft["znodes"] = dict.fromkeys(kafka["znodes"]) | pykraft["znodes"]
        for outcome, tree in zip((kafka, pykraft), self._trees, strict=True):
            for path, znode in list(outcome["znodes"].items()):
                before, tree[path] = tree.get(path), _meaning(znode)
                if is_equal:
                    continue
                if before == tree[path]:
                    _drop(outcome, path)
                elif outcome["operation"] == ["copy"]:  # This outcome has all znodes, also those that nobody wrote.
                    _drop(outcome, path)
                    outcome["znodes"][path] = tree[path]
                elif znode:
                    del znode["version"]


def _states(request):
    return [state for topic in request["topic_states"] for state in topic["partition_states"]]


def _is_deletion(request):
    states = _states(request)
    return bool(states) and all(DELETED in (each.get("leader"), each["leader_epoch"]) for each in states)


def _deletes(request):
    """Return whether `request` is a StopReplica, or marks all of its partitions as deleted."""
    if request["api"] == "StopReplica":
        return True
    topics = request["topic_states"]
    last = {
        (each["topic_id"], state["partition_index"]): state for each in topics for state in each["partition_states"]
    }
    return bool(last) and all(state["leader"] == DELETED for state in last.values())


def _deletes_only(request, names):
    """Return whether `request` is an UpdateMetadata that only deletes topics with some of the `names`."""
    is_deletion = request["api"] == "UpdateMetadata" and _deletes(request)
    return is_deletion and names.issuperset(topic["topic_name"] for topic in request["topic_states"])


def _stopped(request, broker):
    topics = request["topic_states"] if request["api"] == "StopReplica" else ()
    return {
        (broker, topic["topic_name"], each["partition_index"]) for topic in topics for each in topic["partition_states"]
    }


def _as_full(kafkas, pykrafts):
    """Edit both request lists in place, so that Kafka's can be compared with pykraft's full metadata update.

    Of Kafka's requests, keep the first and each LeaderAndIsr, marked as FULL. Of pykraft's, drop those without topics,
    and an INCREMENTAL repeat of the first.
    """
    kafkas[:] = [each | {"type": FULL} for each in kafkas if each is kafkas[0] or each["api"] == "LeaderAndIsr"]
    pykrafts[:] = [each for each in pykrafts if each["topic_states"]]
    if pykrafts[1:] and pykrafts[1] == pykrafts[0] | {"type": INCREMENTAL}:
        del pykrafts[1]


def _keep(request, is_kept):
    """Filter a request in place, keeping the partitions for which `is_kept([topic id, partition index])` is true."""
    for topic in request["topic_states"]:
        topic["partition_states"] = [
            each for each in topic["partition_states"] if is_kept([topic["topic_id"], each["partition_index"]])
        ]
    request["topic_states"] = [topic for topic in request["topic_states"] if topic["partition_states"]]
    if "live_leaders" in request:
        leaders = {each["leader"] for each in _states(request)}
        request["live_leaders"] = [each for each in request["live_leaders"] if each["broker_id"] in leaders]


def _meaning(znode):
    """Return a znode's content normalized for comparison: without `controller_epoch`, and None for an empty config."""
    data = znode and znode["data"]
    if not isinstance(data, dict):
        return data
    if "config" in data:
        return {key: value.removesuffix(".0") for key, value in data["config"].items()} or None
    return {key: value for key, value in data.items() if key != "controller_epoch"}


def _announced(content):
    return f"{paths.CONFIG}/{content.get('entity_path')}" if isinstance(content, dict) else None


def _drop(outcome, path):
    del outcome["znodes"][path]
    outcome["notifications"] = [each for each in outcome["notifications"] if _announced(each[1]) != path]
