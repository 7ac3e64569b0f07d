"""Lets the first request of a transaction wait for the markers of the previous one.

Kafka responds with CONCURRENT_TRANSACTIONS, and a producer of small transactions then spends most of its time in its
backoff. Here each producer gets that error once, so that a client which cannot handle it still fails.
"""

from __future__ import annotations

from typing import Final

import trio

from pykraft.broker.transactions.transaction_table import TransactionTable

PREVIOUS_END_WAIT_S: Final = 0.1


async def wait_for_previous_end(table: TransactionTable, transactional_id: str) -> None:
    """Return when the id has no prepared transaction, after PREVIOUS_END_WAIT_S, or for the first time at once."""
    if (known := table.by_id.get(transactional_id)) is None or not known.is_prepared:
        return
    if transactional_id not in table.found_busy:
        table.found_busy.add(transactional_id)
        return
    with trio.move_on_after(PREVIOUS_END_WAIT_S) as waiting:
        table.on_written[transactional_id] = waiting.cancel
        await trio.sleep_forever()
