"""The endpoint suite covers the requests of real clients, and fails a target that breaks such a client."""

import shutil

import pytest

from pykraft.conformance.endpoint import search
from pykraft.faults.fields import Fields
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.api import response_class
from pykraft.protocol.frame import decode_response
from tests.conformance.endpoint import real_clients
from tests.conformance.endpoint.broken_targets import Draw, verdict, verdicts
from tests.conformance.endpoint.proxy import Call, Fault, proxied
from tests.conformance.endpoint.real_clients import Use
from tests.conformance.endpoint.runs import SHORT, run
from tests.support.profile import seeds

LEFT_OUT = {"GetTelemetrySubscriptions", "PushTelemetry"}
"""APIs that real clients send but that the endpoint suite, as documented, does not cover.

Clients use them only if the broker has a metrics plug-in.
"""
needs_go = pytest.mark.skipif(not shutil.which("go"), reason="needs go")


@pytest.mark.integration
def test_a_short_suite_run_covers_the_request_fields_and_values_recorded_from_real_clients(tmp_path, monkeypatch):
    monkeypatch.setattr(search, "ROUNDS", (0,))
    sent = set()
    with real_clients.patient_cluster() as c:
        c.create_topic("of-another-team")
        with proxied(c.bootstrap_servers, Fault(lambda call: sent.update(real_clients.uses(call)))) as address:
            code, _ = run(tmp_path, address, *SHORT, "--strict", "--skip", "E-CON")
    assert code == 0
    assert [row for row in real_clients.recorded() if row[1] not in sent and row[1].api not in LEFT_OUT] == []
    assert not any(use.api.startswith("ConsumerGroup") for use in sent), "a skipped group is not even probed"


@pytest.mark.oracle
@pytest.mark.parametrize(
    "client", ["librdkafka", "java", pytest.param("kafka-go", marks=[pytest.mark.nightly, needs_go])]
)
def test_the_stored_recording_covers_every_api_and_field_that_each_real_client_uses(tmp_path, client):
    known = {(use.api, use.path) for name, use in real_clients.recorded() if name == client}
    used = {(use.api, use.path) for use in real_clients.record(client, tmp_path)}
    # Timing decides whether a consumer removes a partition from its fetch session. A fixed case does that.
    assert [(api, path) for api, path in used - known if not path.startswith("forgotten_topics_data.")] == []


def test_a_generated_fault_can_change_a_response_field_that_was_left_at_its_default():
    response = Fields(response_class(K.FETCH), {"responses": [{"partitions": [{}]}]}).new()
    call = Call(None, b"", K.FETCH, 16, response=response)
    use = Use("Fetch", "16", "responses.partitions.current_leader.leader_id", "-")
    Draw("librdkafka", "response", use).fault(unused_port=1).after(call)
    [topic] = decode_response(call.encoded_response(), K.FETCH, 16).body.responses
    assert topic.partitions[0].current_leader.leader_id != -1


@pytest.mark.sample("response-*")
@pytest.mark.integration
@pytest.mark.parametrize(
    ("how", "use"),
    [
        ("rejects", Use("Produce", "10", "topic_data.partition_data.records", "large")),
        ("rejects", Use("Produce", "10", "batch.leader_epoch", "0")),
        ("response", Use("OffsetFetch", "9", "groups.topics.partitions.committed_offset", "-")),
        ("request", Use("OffsetCommit", "9", "topics.partitions.committed_offset", "-")),
    ],
)
def test_a_proxy_fault_that_breaks_librdkafka_fails_the_suite(tmp_path, how, use):
    found = verdict(Draw("librdkafka", how, use), tmp_path, real_clients.command_of("librdkafka", tmp_path))
    assert (found.code, found.is_claimed) == (1, False), found


@pytest.mark.integration
def test_the_suite_exits_2_if_metadata_responses_have_wrong_topic_names(tmp_path):
    draw = Draw("librdkafka", "response", Use("Metadata", "13", "topics.name", "-"))
    found = verdict(draw, tmp_path, real_clients.command_of("librdkafka", tmp_path))
    assert (found.code, found.is_claimed) == (2, False), found


@pytest.mark.nightly
@pytest.mark.oracle
@pytest.mark.timeout(3600)
@needs_go
def test_the_suite_detects_at_least_95_percent_of_random_proxy_faults_that_break_a_real_client(tmp_path):
    broken = [found for found in verdicts(tmp_path, seeds(120, nightly=120)) if found.step]
    failed = [found for found in broken if found.code]
    assert len(broken) >= 40
    assert len(failed) >= 0.95 * len(broken), set(broken) - set(failed)
    assert [found for found in failed if found.is_claimed] == []
