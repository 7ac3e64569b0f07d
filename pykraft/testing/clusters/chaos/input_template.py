"""The template for the input records of a chaos run, and the rate at which they are written."""

import os
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.chaos.faults import converted
from pykraft.chaos.tokens import AS_NUMBER, AS_UUID
from pykraft.common.user_files import UserFileError, read_bytes
from pykraft.faults.errors import FaultError
from pykraft.testing.clusters.records import Data, Headers, as_bytes, header_pairs

RECORDS_PER_S: Final = 10.0
RECORDS_PER_S_MIN: Final = 0.1
RECORDS_PER_S_MAX: Final = 100
RECORD_BYTES_MAX: Final = 400_000


class InputTemplate(NamedTuple):
    """An input record with a placeholder for the unique token by which it is found in the output."""

    key: bytes | None = None
    value: bytes = AS_NUMBER
    headers: tuple[tuple[bytes, bytes | None], ...] = ()
    records_per_s: float = RECORDS_PER_S

    @property
    def parts(self) -> list[bytes]:
        """The value, key and header values that are not empty. Each may contain a placeholder."""
        return [part for part in (self.value, self.key, *(value for _, value in self.headers)) if part]

    @property
    def placeholder(self) -> bytes | None:
        """The first placeholder, `{id}` or `{uuid}`, in the record's value, key or headers, in that order."""
        return next((form for part in self.parts for form in (AS_NUMBER, AS_UUID) if form in part), None)


DEFAULT_TEMPLATE: Final = InputTemplate()


def input_template(
    key: Data, value: Data, file: str | os.PathLike[str] | None, headers: Headers | None, rate: float | None
) -> InputTemplate:
    """Validate a chaos run's input options, and build the template for its input records. Raises FaultError."""
    if file is not None:
        if value is not None:
            raise FaultError("the input file is the value of the records: give either that or an input value")
        try:
            value = read_bytes(Path(file), RECORD_BYTES_MAX)
        except UserFileError as error:
            raise FaultError(str(error)) from error
    if (data := as_bytes("the input value", value)) == b"":
        raise FaultError("the input value is empty: give one, or leave out the option")
    rate = RECORDS_PER_S if rate is None else converted("the input rate", rate, float)
    if not RECORDS_PER_S_MIN <= rate <= RECORDS_PER_S_MAX:
        raise FaultError(
            f"the input rate is {rate:g}: give {RECORDS_PER_S_MIN} to {RECORDS_PER_S_MAX} records a second"
        )
    template = InputTemplate(
        as_bytes("the input key", key), data or AS_NUMBER, tuple(header_pairs(headers or ())), rate
    )
    if sum(map(len, template.parts)) > RECORD_BYTES_MAX:
        raise FaultError(f"shorten the input's key, value and headers to {RECORD_BYTES_MAX:,} bytes")
    return template
