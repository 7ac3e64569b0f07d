"""The remedies for flaws that show in several kinds of finding. Findings with one remedy are printed as one."""

from typing import Final

ACKS_ALL: Final = "use acks=all"
IDEMPOTENCE: Final = "use enable.idempotence=true"
RETRY: Final = "raise retries and delivery.timeout.ms, and handle the error of every send"
KEEP_SENDING: Final = "retry until delivery.timeout.ms, and replace a producer after a fatal error"
AWAIT_SEND: Final = "wait for the result of a send, and limit the wait with delivery.timeout.ms"
EARLIEST: Final = "use auto.offset.reset=earliest"
COMMIT_LAST: Final = "commit an offset only after the record's result is stored; auto-commit may not wait for that"
FINISH_ON_REVOKE: Final = (
    "when partitions are revoked, store the results of the records in hand, or do not commit their offsets"
)
END_IN_TIME: Final = (
    "commit an offset only after the record's result is stored; if your platform waits longer after SIGTERM, give"
    " that time as --grace-period"
)
REWIND: Final = "commit the offsets in the transaction, and after an abort seek back to the committed ones"
ATOMIC_RESULT: Final = "store the result and the offset in one transaction, or make the write idempotent"
GO_ON: Final = (
    "unless the service holds them back on purpose, it has stopped: keep polling and committing after errors, and end"
    " the process when its consumer thread dies"
)
SEARCH_LOG: Final = "the requests do not show why the service went on without a result: look for the tokens in its log"
