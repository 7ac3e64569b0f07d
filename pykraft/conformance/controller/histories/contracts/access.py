"""The contracts of the APIs that change ACLs, client quotas and SCRAM credentials."""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import astuple

from pykraft.conformance.controller.histories.contracts.entry import Entry, first_problem, listed, result_for
from pykraft.conformance.controller.histories.generator.access import QUOTAS
from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step, same, same_fields
from pykraft.core.controller.acl_filters import AclFilter
from pykraft.core.controller.authorizer import AclResourceType
from pykraft.core.controller.scram import ITERATIONS_MAX, ITERATIONS_MIN, ScramMechanism, scram_keys
from pykraft.core.image.model import Acl, ScramCredential, ScramKey

_ACL_FIELDS: Final = Acl.__struct_fields__


def _acl_values(entry: Any) -> tuple[Any, ...]:
    """Return the leading fields of a creation or a filter, which are those of an `Acl` under other names."""
    return astuple(entry)[: len(_ACL_FIELDS)]


def _deleted_acl(match: Any) -> Subject:
    """Return the subject of an ACL that a DeleteAcls response lists."""
    return Subject("ACL", Acl(*(getattr(match, name) for name in _ACL_FIELDS)))


def acl_creations(step: Step) -> Iterator[Entry]:
    """Yield an entry for each ACL of CreateAcls. The log must have it once, however often it was requested."""

    def effects(subject: Subject) -> Iterator[Check]:
        yield same(subject, "copies in the log", 1, step.after.facts.get(subject, 0))

    results = dict(enumerate(listed(step, "results")))
    for index, creation in enumerate(step.request.creations):
        subject = Subject("ACL", Acl(*_acl_values(creation)))
        is_misnamed = creation.resource_type == AclResourceType.CLUSTER
        yield Entry(subject, result_for(step, results, index), None, partial(effects, subject), is_optional=is_misnamed)


def acl_deletions(step: Step) -> Iterator[Entry]:
    """Yield an entry for each filter of DeleteAcls, which must delete and list exactly the ACLs that match it."""

    def effects(matching: list[Subject], result: Any) -> Iterator[Check]:
        named = [_deleted_acl(each) for each in result.matching_acls]
        for subject in dict.fromkeys(matching + named):
            yield same(subject, "is in the response", subject in matching, subject in named)
        for subject in matching:
            yield same(subject, "copies in the log", 0, step.after.facts.get(subject, 0))

    results = dict(enumerate(listed(step, "filter_results")))
    for index, entry in enumerate(step.request.filters):
        acl_filter, result = AclFilter(*_acl_values(entry)), result_for(step, results, index)
        matching = [Subject("ACL", each) for each in step.before.image.acls.values() if acl_filter.matches(each)]
        yield Entry(Subject("filter", index), result, None, partial(effects, matching, result), matching)


def quota_changes(step: Step) -> Iterator[Entry]:
    """Yield an entry for each entity of AlterClientQuotas. A value such as 0 may be accepted or rejected."""

    def subject_of(entry: Any) -> Subject:
        return Subject("quotas", tuple(sorted({each.entity_type: each.entity_name for each in entry.entity}.items())))

    def effects(subject: Subject, changes: Sequence[Any]) -> Iterator[Check]:
        wanted = dict(step.before.facts.get(subject, {}))
        for change in changes:
            if change.remove:
                wanted.pop(change.key, None)
            else:
                wanted[change.key] = change.value
        return same_fields(subject, wanted, step.after.facts.get(subject, {}))

    results = {subject_of(each): each for each in listed(step, "entries")}
    for entry in step.request.entries:
        subject = subject_of(entry)
        problem = None if all(each.key in QUOTAS for each in entry.ops) else "the entity has no such quota"
        has_odd_value = any(not each.remove and each.value not in QUOTAS.get(each.key, ()) for each in entry.ops)
        result = result_for(step, results, subject)
        yield Entry(subject, result, problem, partial(effects, subject, entry.ops), is_optional=has_odd_value)


def credential_changes(step: Step) -> Iterator[Entry]:
    """Yield an entry for each change of AlterUserScramCredentials. The changes of one user share a result."""

    def effects(subject: Subject, change: Any) -> Iterator[Check]:
        wanted = None
        if change in step.request.upsertions:
            stored_key, server_key = scram_keys(ScramMechanism(change.mechanism), change.salted_password)
            wanted = ScramCredential(change.salt, stored_key, server_key, change.iterations)
        return same_fields(subject, wanted, step.after.facts.get(subject))

    results = {each.user: each for each in listed(step, "results")}
    changes = [*step.request.deletions, *step.request.upsertions]
    for change in changes:
        subject = Subject("credential", ScramKey(change.mechanism, change.name))
        iterations = getattr(change, "iterations", ITERATIONS_MIN)
        problems = {
            "the mechanism is unknown": change.mechanism not in list(ScramMechanism),
            "there are too few iterations": iterations < ITERATIONS_MIN,
            "the credential is changed twice": sum(each.name == change.name for each in changes) > 1,
            "the credential does not exist": change in step.request.deletions and subject not in step.before.facts,
        }
        result, is_optional = result_for(step, results, change.name), iterations > ITERATIONS_MAX
        yield Entry(
            subject, result, first_problem(problems), partial(effects, subject, change), is_optional=is_optional
        )
