"""Deliberate bugs in transactions and compaction, each with the simulator seed and invariant that detect it."""

from pykraft.broker.storage.compaction import _Round
from pykraft.broker.storage.producer_state import ProducerStates
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.broker.storage.transaction_index import TransactionIndex
from pykraft.broker.transactions.shard import Shard
from pykraft.broker.transactions.verifier import Verifier
from tests.simulator.mutants import mutant

ABORTED, PARTIAL, HANGS = "an aborted record is read", "a transaction is not whole", "a transaction hangs"


@mutant(1, "transactions", ABORTED)
def a_fetch_lists_no_aborted_transactions(patch):
    patch.setattr(SimulatedLog, "aborted_transactions", lambda *arguments: iter(()))


@mutant(1, "transactions", ABORTED)
def the_last_stable_offset_is_the_high_watermark(patch):
    patch.setattr(TransactionIndex, "stable_offset", lambda index, high_watermark: high_watermark)


@mutant(2, "transactions", PARTIAL)
def an_aborted_record_overwrites_its_key(patch):
    note_keys = _Round.note_keys

    def changed(cleaning, batch):
        with patch.context() as inner:
            inner.setattr(_Round, "_is_aborted", lambda *arguments: False)
            note_keys(cleaning, batch)

    patch.setattr(_Round, "note_keys", changed)


@mutant(2, "transactions", HANGS)
def a_new_coordinator_leaves_prepared_transactions_alone(patch):
    load = Shard.__init__

    def changed(shard, *arguments):
        with patch.context() as inner:
            inner.setattr(Shard, "_follow", lambda *arguments: None)
            load(shard, *arguments)

    patch.setattr(Shard, "__init__", changed)


@mutant(5, "transactions", HANGS)
def a_leader_does_not_ask_the_coordinator(patch):
    async def verify(*arguments, **options):
        return {}

    patch.setattr(Verifier, "verify", verify)


@mutant(19, "transactions", ABORTED)
def a_late_marker_is_not_fenced(patch):
    patch.setattr(ProducerStates, "check_marker", lambda *arguments, **options: None)


@mutant(4, "transactions", PARTIAL)
def a_truncation_leaves_transactions_ended(patch):
    patch.setattr(TransactionIndex, "truncate", lambda *arguments: None)
