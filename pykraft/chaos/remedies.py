"""The advice that chaos reports give for an application's flaws. Findings with the same advice are printed together."""

from typing import Final

ACKS_ALL: Final = "use acks=all"
IDEMPOTENCE: Final = "use enable.idempotence=true"
RETRY: Final = "raise retries and delivery.timeout.ms, and handle the error of every send"
KEEP_SENDING: Final = "retry until delivery.timeout.ms, and replace a producer after a fatal error"
AWAIT_SEND: Final = "wait for the result of a send, and limit the wait with delivery.timeout.ms"
LEAVE_RETRIES: Final = "leave retries to the idempotent producer itself"
ACROSS_EPOCHS: Final = "the client raised its epoch, and no broker recognizes a retry across epochs: use transactions"
REPORT_BROKER: Final = "the broker should have recognized the sequence number: report this as a fault of pykraft"
EARLIEST: Final = "use auto.offset.reset=earliest"
_ON_PURPOSE: Final = (
    "A service that drops records on purpose cannot be checked by its output: give it an input that it passes on"
    " (--input-value), or leave out the output"
)
COMMIT_LAST: Final = (
    f"commit an offset only after the record's result is stored; auto-commit may not wait for that. {_ON_PURPOSE}"
)
ADD_OUTPUT: Final = (
    "if that topic holds results, as a dead-letter topic does, add it to the output (--output-topic can be repeated);"
    " otherwise commit an offset only after the record's result is stored"
)
REWIND: Final = "commit the offsets in the transaction, and after an abort seek back to the committed ones"
ATOMIC_RESULT: Final = "store the result and the offset in one transaction, or make the write idempotent"
GO_ON: Final = (
    "unless the service holds them back on purpose, it has stopped: keep polling and committing after errors, and end"
    " the process when its consumer thread dies"
)
SEARCH_LOG: Final = (
    "look for the tokens in the service's log; if it keeps its offsets outside Kafka, save an offset only after the"
    f" record's result is stored. {_ON_PURPOSE}"
)
RESTART_LOOP: Final = (
    "if a supervisor restarts the application in production, run it in a loop: sh -c 'until COMMAND; do sleep 1; done'"
)
