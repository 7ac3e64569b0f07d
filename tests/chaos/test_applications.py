"""In a chaos run, an application with one flaw gets the matching finding, and a correct one gets none."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.chaos.runs import findings, java_application, kinds, python_application

pytestmark = [pytest.mark.nightly, pytest.mark.integration, pytest.mark.timeout(1800)]
AT_ONCE = 5
LIBRDKAFKA_HANG = "librdkafka#5511"


@pytest.mark.parametrize(
    ("flaw", "schedule", "kind", "advice"),
    [
        ("acks-1", "isolated-leader", "lost", "acks=all"),
        ("no-idempotence", "lost-responses", "duplicated", "enable.idempotence=true"),
        ("commit-ahead", "leader-changes", "skipped", "commit only"),
        ("reset-to-latest", "deleted-records", "skipped", "auto.offset.reset=earliest"),
        ("gives-up", "leader-changes", "stalled", "keep polling"),
    ],
)
def test_a_built_in_schedule_detects_each_application_flaw_and_gives_advice(tmp_path, flaw, schedule, kind, advice):
    found = findings(tmp_path, python_application("confluent", flaw), "--schedule", schedule, "--catch-up", 15)
    assert any(each["kind"] == kind and advice in each["advice"] for each in found)


@pytest.mark.parametrize(("flaw", "found"), [("abandons", {"left_open"}), ("commit-ahead", {"skipped"}), ("", set())])
def test_a_flaw_of_a_transactional_application_is_found(tmp_path, flaw, found):
    application = python_application("transactional", flaw)
    result = findings(tmp_path, application, "--schedule", "transaction-failover", "--catch-up", 30)
    # librdkafka can hang in the consumer's own transaction too, and then that consumer has indeed stalled.
    own = [each for each in result if LIBRDKAFKA_HANG not in each["message"]]
    assert kinds(own) - ({"stalled"} if own != result else set()) == found


@pytest.mark.parametrize(("flaw", "found"), [("gives-up", {"stalled"}), ("commit-ahead", {"skipped"}), ("", set())])
def test_chaos_detects_stalls_and_skipped_records_in_a_consumer_that_uses_the_kip_848_protocol(tmp_path, flaw, found):
    options = ("--release", "4.1", "--schedule", "leader-changes", "--catch-up", 30)
    result = findings(
        tmp_path, python_application("confluent", flaw), *options, CONSUMER={"group.protocol": "consumer"}
    )
    assert kinds(result) == found
    assert all(each["group"] == "billing" for each in result)


@pytest.mark.parametrize(("flaw", "kind"), [("acks-1", "lost"), ("no-idempotence", "duplicated")])
def test_each_application_flaw_is_detected_by_at_least_one_of_five_seeds(tmp_path, flaw, kind):
    runs = (findings(tmp_path, python_application("confluent", flaw), "--seed", seed) for seed in range(1, 6))
    assert any(kind in kinds(each) for each in runs)


@pytest.mark.parametrize(
    "client", ["confluent", "transactional", "kafka-python", pytest.param("java", marks=pytest.mark.oracle)]
)
def test_ten_seeded_chaos_runs_find_no_problem_in_a_correct_application(tmp_path, client):
    application = java_application(tmp_path) if client == "java" else python_application(client)
    with ThreadPoolExecutor(AT_ONCE) as threads:
        runs = threads.map(lambda seed: findings(tmp_path, application, "--seed", seed), range(1, 11))
    runs = list(runs)
    hung = [run for run in runs if any(LIBRDKAFKA_HANG in each["message"] for each in run)]
    found = [(each["seed"], each["message"]) for run in runs if run not in hung for each in run]
    assert [each for each in found if client != "confluent" or "the client raised its epoch" not in each[1]] == []
    if found:
        pytest.xfail(f"librdkafka has retried stored records in a new producer epoch: {found}")
    if hung:
        pytest.xfail(f"librdkafka's bug 5511 has hit {len(hung)} run(s)")


@pytest.mark.parametrize("schedule", ["frozen-broker", "coordinator-moves", "failed-disk", "stale-metadata"])
def test_a_correct_application_survives_a_shipped_schedule(tmp_path, schedule):
    assert findings(tmp_path, python_application("confluent"), "--schedule", schedule) == []
