"""Tests that the endpoint suite's multi-request workflows and predefined cases detect injected broker defects.

The defects involve several features at once, or values that a broker may choose freely.
"""

import pytest

from pykraft.broker.apis import produce
from pykraft.broker.groups.consumer.state import State
from pykraft.broker.storage.record_batch import split_batches, with_crc
from pykraft.conformance.endpoint import search, suite
from pykraft.conformance.endpoint.allow_list import AllowList, RefusedError
from pykraft.conformance.endpoint.findings import symptom
from pykraft.conformance.endpoint.fixed_cases import CASES
from pykraft.conformance.endpoint.generator.themes import THEMES
from pykraft.conformance.endpoint.generator.workflows import groups, records, topics, transactions
from pykraft.conformance.endpoint.messages import message
from pykraft.conformance.endpoint.trees import FieldDifference
from pykraft.core.log.batch import HEADER_SIZE, read_header
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.errors import ErrorCode as E
from pykraft.testing import cluster
from tests.conformance.endpoint.mutants import BROKER_ID, Mutant, error, mutated, reads, writes
from tests.conformance.endpoint.runs import run


@pytest.fixture
def run_workflow(tmp_path, monkeypatch):
    """A function that runs one multi-request workflow of the suite, and returns each failure's level and title."""

    def run_workflow(address, workflow):
        monkeypatch.setattr("pykraft.conformance.endpoint.investigation.SHRINKING_S_MAX", 0)
        monkeypatch.setattr("pykraft.conformance.endpoint.investigation._PAUSE_S", 0.001)
        monkeypatch.setattr(search, "ROUNDS", (0, 0, 1, 0))
        monkeypatch.setattr(suite, "THEMES", [theme for theme in THEMES if theme.workflow is workflow])
        monkeypatch.setattr(suite, "CASES", [])
        _, report = run(tmp_path, address, "--settle-time", "0.05")
        return [f"{case.level} {case.title}" for case in report.cases if case.cause]

    return run_workflow


@pytest.fixture
def run_fixed(tmp_path, monkeypatch):
    """A function that runs one predefined case without any generated requests, and returns its result."""

    def run_fixed(address, id_, *arguments):
        monkeypatch.setattr(suite, "THEMES", [])
        [case] = run(tmp_path, address, "--case", id_, *arguments)[1].cases
        return case

    return run_fixed


@pytest.mark.integration
def test_pykraft_completes_every_workflow_and_passes_every_consumer_group_case(tmp_path, monkeypatch):
    def noting_its_end(theme):
        return theme._replace(workflow=lambda app: (theme.workflow(app), ended.append(theme)))

    ended, workflows = [], [theme for theme in THEMES if theme.workflow]
    monkeypatch.setattr(suite, "THEMES", [noting_its_end(theme) for theme in workflows])
    with cluster(1, release="4.4") as target:
        code, report = run(tmp_path, target.bootstrap_servers, "--strict", "--skip", "E-NET")
    assert [theme.workflow.__name__ for theme in workflows if ended.count(theme) != 2] == []
    assert (code, {case.verdict for case in report.cases if case.id in {fixed.id for fixed in CASES}}) == (0, {"pass"})


def without_member(request):
    request.member_id, request.group_instance_id, request.generation_id = "", None, -1


def with_header(**fields):
    def change(data):
        batches = split_batches(bytes(data or b""))
        return b"".join(with_crc(read_header(batch)._replace(**fields), batch[HEADER_SIZE:]) for batch in batches)

    return writes(K.FETCH, "records", change)


IGNORES_THE_MEMBER = Mutant(K.TXN_OFFSET_COMMIT, without_member)
OF_WORKFLOWS = {
    "MUST TxnOffsetCommit succeeds where Kafka returns ILLEGAL_GENERATION": (
        IGNORES_THE_MEMBER,
        transactions.fence_a_zombie_of_a_classic_group,
    ),
    "MUST InitProducerId gives the same id to two clients": (
        writes(K.INIT_PRODUCER_ID, "producer_id", lambda id_: min(id_, 0)),
        records.retry_the_batches_in_flight,
    ),
    "MUST Heartbeat succeeds where Kafka returns FENCED_INSTANCE_ID": (
        error(K.HEARTBEAT, E.FENCED_INSTANCE_ID, E.NONE),
        groups.restart_static_members,
    ),
    "SHOULD Fetch has another value in partitionLeaderEpoch": (
        with_header(leader_epoch=-1),
        records.read_at_the_ends_of_a_shrinking_log,
    ),
    "SHOULD Fetch has the same entry twice": (
        writes(K.FETCH, "partitions", lambda partitions: partitions * 2),
        records.read_at_the_ends_of_a_shrinking_log,
    ),
    "SHOULD DescribeConfigs has another value in synonyms": (
        reads(K.DESCRIBE_CONFIGS, "include_synonyms", lambda _: False),
        topics.change_configs_in_every_way,
    ),
}


@pytest.mark.sample(every=3)
@pytest.mark.integration
@pytest.mark.parametrize("cause", OF_WORKFLOWS)
def test_each_client_workflow_detects_an_injected_broker_defect(run_workflow, cause):
    mutant, workflow = OF_WORKFLOWS[cause]
    with mutated(mutant) as address:
        assert cause in run_workflow(address, workflow)


@pytest.mark.integration
def test_missing_records_in_a_fetch_response_are_reported_even_if_its_log_start_offset_is_wrong(run_workflow):
    def spoil(_request, response):
        for partition in response.responses[0].partitions:
            partition.log_start_offset, partition.records = -1, b""

    with mutated(Mutant(K.FETCH, after=spoil)) as address:
        assert "MUST Fetch returns other records" in run_workflow(address, records.read_at_the_ends_of_a_shrinking_log)


@pytest.mark.integration
def test_the_suite_detects_a_broker_that_keeps_producer_state_after_a_topic_is_recreated(run_workflow, monkeypatch):
    append, states = produce._append, {}

    def remembering(context, topic, index, *rest):
        if context.services.broker.broker_id != BROKER_ID:
            return append(context, topic, index, *rest)
        producers = context.services.replicas.find(topic, index).log.producers
        producers.by_id.update(states.get((topic, index), {}))
        written = append(context, topic, index, *rest)
        states[topic, index] = dict(producers.by_id)
        return written

    monkeypatch.setattr(produce, "_append", remembering)
    with cluster([BROKER_ID]) as target:
        causes = run_workflow(target.bootstrap_servers, topics.recreate_a_topic_under_a_producer)
    assert "MUST Produce gets OUT_OF_ORDER_SEQUENCE_NUMBER where Kafka succeeds" in causes


def without_topic_id_in_a_session(request, response):
    for topic in response.responses if request.session_epoch > 0 else ():
        topic.topic_id = bytes(16)


OF_FIXED_CASES = {
    "E-NET-00008": (Mutant(K.FETCH, after=without_topic_id_in_a_session), "fail"),
    "E-NET-0000D": (reads(K.FETCH, "forgotten_topics_data", lambda _: []), "fail"),
    "E-NET-0000E": (error(K.FETCH, E.INVALID_FETCH_SESSION_EPOCH, E.NONE), "fail"),
    "E-NET-00011": (reads(K.FETCH, "max_bytes", lambda _: 1 << 20), "warn"),
    "E-GRP-00001": (writes(K.JOIN_GROUP, "members", lambda members: members[:2]), "fail"),
    "E-CON-00004": (reads(K.CONSUMER_GROUP_HEARTBEAT, "member_epoch", lambda epoch: max(epoch, -1)), "fail"),
    "E-CON-00006": (error(K.OFFSET_COMMIT, E.STALE_MEMBER_EPOCH, E.NONE), "fail"),
    "E-CON-00007": (IGNORES_THE_MEMBER, "fail"),
}


@pytest.mark.sample(every=3)
@pytest.mark.integration
@pytest.mark.parametrize("id_", OF_FIXED_CASES)
def test_each_predefined_case_detects_an_injected_broker_defect(run_fixed, id_):
    mutant, verdict = OF_FIXED_CASES[id_]
    with mutated(mutant) as address:
        assert run_fixed(address, id_).verdict == verdict


@pytest.mark.integration
@pytest.mark.parametrize("release", ["4.0", "4.1"])
def test_the_member_recovery_case_passes_on_releases_where_a_fenced_member_cannot_rejoin(run_fixed, release):
    with cluster(1, release=release) as target:
        assert run_fixed(target.bootstrap_servers, "E-CON-00003").verdict == "pass"


@pytest.mark.integration
def test_a_coordinator_that_accepts_a_join_with_an_inconsistent_group_protocol_fails_the_case(run_fixed):
    with mutated(error(K.JOIN_GROUP, E.INCONSISTENT_GROUP_PROTOCOL, E.NONE)) as address:
        case = run_fixed(address, "E-GRP-00001")
    assert (case.verdict, case.got) == ("fail", "NONE")


@pytest.mark.integration
def test_a_coordinator_that_assigns_a_partition_to_two_members_fails_the_case(run_fixed, monkeypatch):
    monkeypatch.setattr(State, "unowned", lambda _, partitions: set(partitions))
    with cluster(1, release="4.1") as target:
        case = run_fixed(target.bootstrap_servers, "E-CON-00001")
    assert (case.verdict, case.got, list(case.stops)) == ("fail", "A and B", ["run KIP-848 groups"])


@pytest.mark.integration
def test_a_coordinator_that_assigns_no_partitions_fails_the_consumer_group_case(tmp_path):
    with mutated(writes(K.CONSUMER_GROUP_HEARTBEAT, "topic_partitions", lambda _: [])) as address:
        code, report = run(tmp_path, address, "--case", "E-CON-00001", "--timeout", "5")
    assert (code, [case.got for case in report.cases]) == (1, ["none within the timeout"])


def test_a_target_may_skip_producer_epochs_but_fails_if_the_epoch_does_not_increase():
    higher, stuck = (symptom(K.INIT_PRODUCER_ID, FieldDifference("producer_epoch", 2, epoch, "")) for epoch in (3, 1))
    assert (higher.level, higher.wider_ids) == ("KAFKA", ("E-TXN-39133",))
    assert (stuck.level, stuck.id) == ("MUST", "E-TXN-39133")


@pytest.mark.parametrize("pattern", [".*", "own-a|orders", "own-?.*"])
def test_the_allow_list_refuses_a_regex_that_could_match_other_users_topics(pattern):
    with pytest.raises(RefusedError, match="Regex"):
        AllowList("own-").check(
            message(K.CONSUMER_GROUP_HEARTBEAT, group_id="own-g", subscribed_topic_regex=pattern), 1
        )
