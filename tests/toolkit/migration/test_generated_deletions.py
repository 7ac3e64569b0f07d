"""Compares the search for deleted topics and users with a model of Kafka, while voters trim their logs and restart."""

import tempfile
from contextlib import suppress

import pytest

from pykraft.client.quorum import LeaderSearch
from pykraft.core.log.files import without_sync
from pykraft.toolkit.migration.findings import Acceptances, blockers
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.progress.status import StatusFacts
from pykraft.toolkit.migration.progress.status_facts import with_hazards
from tests.support.profile import MANY_EXAMPLES
from tests.support.situations import reached
from tests.toolkit.migration.model_voters import LEADER_ID, LOGINS, TOPICS, LeaderStoppedError, ModelVoters

POLLS, EVENTS_BETWEEN_POLLS_MAX = 8, 14
SEEDS = range(300 if MANY_EXAMPLES else 20)
"""The seeds are fixed, since rare histories have a danger that the manual lists under "What cannot be checked"."""


async def check_a_poll(model, log, *, has_old_brokers):
    """Require a blocker for each danger that lasts for a whole poll, and a reason for each blocked topic."""
    lasting, justified = model.dangers(), model.unrepaired()

    def on_event():
        lasting.intersection_update(model.dangers())
        justified.update(model.unrepaired())

    model.on_event = on_event
    model.story.append("a poll begins")
    facts = StatusFacts(image=await log.image(), leader_id=LEADER_ID, voters={})
    facts = await with_hazards(facts, log, model, Acceptances(), with_deletions=True)
    ids = {each.id for each in blockers(facts.hazards)}
    model.story.append(f"the poll ends with {ids}")
    topics = {topic for topic in TOPICS if f"replayed-log:topic:{topic}" in ids}
    named = topics | {LOGINS for each in ids if "SCRAM" in each}
    cleared_by_restart = () if has_old_brokers else facts.unchecked_brokers
    missed = {
        (broker, subject) for broker, subject in lasting if subject not in named and broker not in cleared_by_restart
    }
    assert (missed, topics - justified) == (set(), set()), "\n".join(model.story)
    reached("a danger in a whole log", lasting and not log.delta.lacks_records)
    reached("a danger in a trimmed log", lasting and log.delta.lacks_records)
    reached("a trimmed log without a blocker", log.delta.lacks_records and not ids)


@pytest.mark.integration
@pytest.mark.reaches("a danger in a whole log", "a danger in a trimmed log", "a trimmed log without a blocker")
@pytest.mark.parametrize(
    ("voters", "race", "has_old_brokers"), [(1, 0, False), (1, 0.4, False), (3, 0.4, False), (3, 0.4, True)]
)
async def test_every_harmful_deletion_blocks_and_no_topic_blocks_without_reason(
    tmp_path, monkeypatch, voters, race, has_old_brokers
):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    for seed in SEEDS:
        model = ModelVoters(tmp_path, seed, voters=voters, race=race, has_old_brokers=has_old_brokers)
        model.story.append(f"seed {seed}")
        monkeypatch.setattr(LeaderSearch, "connected", model.connected)
        kept_log = LeadersLog([model.address])
        for _ in range(POLLS):
            for _ in range(model.random.randrange(EVENTS_BETWEEN_POLLS_MAX)):
                model.event()
            log = (
                kept_log if seed % 2 else LeadersLog([model.address])
            )  # `run` keeps its reader, and `status` does not.
            with without_sync(tmp_path), suppress(LeaderStoppedError):
                await check_a_poll(model, log, has_old_brokers=has_old_brokers)
