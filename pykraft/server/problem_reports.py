"""Logs a warning and emits an event whenever pykraft avoids a known problem of Kafka's controller."""

import logging
from typing import Final

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.kafka_bugs import imitated_version
from pykraft.core.controller.migration_differences import Difference, DifferencePolicy
from pykraft.server.events import Emit

log = logging.getLogger(__name__)

_AVOIDED: Final = "pykraft avoided a problem with %s. Under Kafka's controller, %s (%s)"


def reporting_differences(config: ControllerConfig, emit: Emit) -> DifferencePolicy:
    """Return a `DifferencePolicy` that logs a warning and emits an event when pykraft avoids a Kafka problem.

    Checks against operator mistakes (`is_guard`) run at every poll of the migration driver, so they are reported again
    only if the affected entity changes.
    """
    last_subjects: dict[Difference, str] = {}
    logged_spellings: set[str] = set()  # Every sync finds them all again.

    def report(difference: Difference, subject: str) -> None:
        if difference.value.is_guard and last_subjects.get(difference) == subject:
            return
        last_subjects[difference] = subject
        name = difference.label
        consequence = difference.value.consequence
        if difference is not Difference.OTHER_SPELLING or subject not in logged_spellings:
            is_expected = config.is_in_test_migration and difference.value.is_ordinary
            log.log(logging.INFO if is_expected else logging.WARNING, _AVOIDED, subject, consequence, name)
        if difference is Difference.OTHER_SPELLING:
            logged_spellings.add(subject)
        emit("kafka_problem_avoided", problem=name, subject=subject, consequence=consequence)

    return DifferencePolicy(config.like_kafka, report, imitated_version(config.release_name))
