"""Deliberate bugs in the brokers' replication, each with a simulator seed that detects it."""

from pykraft.broker.replication.fetch_session import FetchSession
from pykraft.broker.replication.follower_session import FollowerSession
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.partition_read import PartitionRead
from pykraft.broker.storage.producer_state import ProducerStates
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.core.log.batch import read_header
from tests.simulator.mutants import mutant


@mutant(42, "replication")
def a_follower_sends_the_epoch_of_its_last_batch(patch):
    def last_epoch(log):
        return read_header(log._batches[-1]).leader_epoch if log._batches else -1

    patch.setattr(SimulatedLog, "last_epoch", property(last_epoch))


@mutant(39, "replication")
def a_follower_truncates_to_its_high_watermark(patch):
    append_fetched = SimulatedPartition.append_fetched

    def changed(replica, response, leaders_log=None):
        if response.diverging_epoch.end_offset >= 0:
            replica.log.truncate(min(response.diverging_epoch.end_offset, replica.log.high_watermark))
            return True
        return append_fetched(replica, response, leaders_log)

    patch.setattr(SimulatedPartition, "append_fetched", changed)


@mutant(35, "replication")
def the_high_watermark_trusts_a_proposed_isr(patch):
    patch.setattr(SimulatedPartition, "_maximal_isr", property(lambda each: each.proposed or each.state.isr))


@mutant(1, "replication")
def a_new_leader_tells_its_old_high_watermark(patch):
    patch.setattr(SimulatedPartition, "is_committing", property(lambda each: False))


@mutant(112, "replication")
def a_truncation_keeps_the_producers_state(patch):
    patch.setattr(ProducerStates, "truncate", lambda *arguments: None)


@mutant(67, "replication")
def a_session_does_not_watch_a_partition_again(patch):
    note_sent = FetchSession.note_sent

    def changed(session, results):
        with patch.context() as inner:
            inner.setattr(PartitionRead, "watch", lambda read: None)
            return note_sent(session, results)

    patch.setattr(FetchSession, "note_sent", changed)


@mutant(1, "replication")
def a_follower_idles_before_it_has_the_high_watermark(patch):
    patch.setattr(FollowerSession, "_note_busy", lambda *arguments: None)
