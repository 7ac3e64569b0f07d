"""Which ACLs a filter of DeleteAcls or DescribeAcls matches.

Sources: clients/.../resource/ResourcePatternFilter.java, clients/.../acl/AccessControlEntryFilter.java.
"""

from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter
from typing import Any, Final, NamedTuple

from pykraft.core.controller.authorizer import WILDCARD, AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.controller.errors import TooManyRecordsError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl
from pykraft.protocol.uuids import Uuid

ANY: Final = 1
"""The wire code of ANY in all ACL enums. It is valid only in filters."""
MATCHES_MAX: Final = 100_000
"""How many ACLs the filters of a request may match together, as each takes 200 bytes of the response. Kafka has no such
limit."""
LOOKUPS_MAX: Final = 1_000
"""For filters that need more lookups of resource names than this, all ACLs are compared instead."""

_RESOURCE_TYPES: Final = frozenset(AclResourceType)
_PATTERN_TYPES: Final = frozenset(PatternType)
_PERMISSION_MAX: Final = max(AclPermission)

type KeyedAcl = tuple[Uuid, Acl]


class AclFilter(NamedTuple):
    """A request's filter for ACLs, with the fields of an Acl. None and ANY match every value."""

    resource_type: int
    resource_name: str | None
    pattern_type: int
    principal: str | None
    host: str | None
    operation: int
    permission_type: int

    def problem(self, operation_max: AclOperation) -> str | None:
        """Return the error message if the filter has an unknown enum code, or None."""
        if self.resource_type not in _RESOURCE_TYPES or self.pattern_type not in _PATTERN_TYPES:
            return "Unknown patternFilter."
        if not ANY <= self.operation <= operation_max or not ANY <= self.permission_type <= _PERMISSION_MAX:
            return "Unknown entryFilter."
        return None

    def matches(self, acl: Acl) -> bool:
        """Return whether the filter matches an ACL."""
        return (
            self.resource_type in (ANY, acl.resource_type)
            and self._matches_name(acl)
            and self.principal in (None, acl.principal)
            and self.host in (None, acl.host)
            and self.operation in (ANY, acl.operation)
            and self.permission_type in (ANY, acl.permission_type)
        )

    def _matches_name(self, acl: Acl) -> bool:
        """Compare resource names. MATCH finds all patterns that apply to the name; other types need the same name."""
        name = self.resource_name
        if self.pattern_type not in (PatternType.ANY, PatternType.MATCH, acl.pattern_type):
            return False
        if name is None or name == acl.resource_name:
            return True
        if self.pattern_type != PatternType.MATCH:
            return False
        if acl.pattern_type == PatternType.PREFIXED:
            return name.startswith(acl.resource_name)
        return acl.resource_name == WILDCARD

    def spelled_out(self, prefix_lengths: Iterable[int]) -> Iterator[AclFilter]:
        """Expand a MATCH filter into non-overlapping filters that compare names exactly.

        Other filters stay unchanged. `prefix_lengths` are the name lengths of the existing PREFIXED ACLs.
        """
        name = self.resource_name
        if self.pattern_type != PatternType.MATCH:
            yield self
        elif name is None:
            yield self._replace(pattern_type=ANY)
        else:
            for literal in {name, WILDCARD}:
                yield self._replace(resource_name=literal, pattern_type=PatternType.LITERAL)
            for length in prefix_lengths:
                if length <= len(name):
                    yield self._replace(resource_name=name[:length], pattern_type=PatternType.PREFIXED)


def candidate_acls(image: MetadataImage, filters: Iterable[AclFilter]) -> dict[Uuid, Acl]:
    """Return a copy of the ACLs that the filters can match, judging by their resource names."""
    names: dict[str, None] = {}
    lookups = 0
    for each in filters:
        name, is_match = each.resource_name, each.pattern_type == PatternType.MATCH
        if name is None or (lookups := lookups + 1 + len(name) * is_match) > LOOKUPS_MAX:
            return dict(image.acls)
        names[name] = None
        if is_match:
            names |= dict.fromkeys((WILDCARD, *(name[:length] for length in range(len(name)))))
    return image.acls_named(names)


class AclMatches:
    """Collects the ACLs that match each of many filters, in one pass over the ACLs.

    Filters are grouped by the fields that they restrict, so an ACL needs one dict lookup per group instead of one
    comparison per filter.
    """

    def __init__(self, acls: Iterable[Acl]) -> None:
        """Start without filters. `acls` are the ACLs to compare, whose prefix lengths are needed for MATCH."""
        self._prefix_lengths = {len(acl.resource_name) for acl in acls if acl.pattern_type == PatternType.PREFIXED}
        self._kinds: dict[tuple[str, ...], tuple[Callable[[object], Any], dict[Any, list[KeyedAcl]]]] = {}
        self._found: dict[AclFilter, list[list[KeyedAcl]]] = {}
        self._count = 0

    @property
    def kinds(self) -> int:
        """The number of filter groups, and so of dict lookups per ACL. A group's filters restrict the same fields."""
        return len(self._kinds)

    def add(self, acl_filter: AclFilter) -> None:
        """Register a filter, so that later calls of `compare` collect the ACLs that it matches."""
        if acl_filter in self._found:
            return
        found = self._found[acl_filter] = []
        for exact_filter in acl_filter.spelled_out(self._prefix_lengths):
            named = tuple(
                field
                for field, value in zip(exact_filter._fields, exact_filter, strict=True)
                if value not in (None, ANY)
            )
            if named not in self._kinds:
                self._kinds[named] = attrgetter(*named) if named else lambda _: None, {}
            key_of, by_key = self._kinds[named]
            found.append(by_key.setdefault(key_of(exact_filter), []))

    def compare(self, keyed: KeyedAcl) -> None:
        """Add an ACL to the results of each filter that it matches. Raises TooManyRecordsError above MATCHES_MAX."""
        for key_of, by_key in self._kinds.values():
            found = by_key.get(key_of(keyed[1]))
            if found is not None:
                found.append(keyed)
                self._count += 1
        if self._count > MATCHES_MAX:
            raise TooManyRecordsError

    def check(self, filters: Iterable[AclFilter]) -> None:
        """Raises TooManyRecordsError when the response to these filters would have more than MATCHES_MAX ACLs."""
        if self._count and sum(len(found) for each in filters for found in self._found.get(each, ())) > MATCHES_MAX:
            raise TooManyRecordsError

    def ids(self) -> list[Uuid]:
        """Return the ids of the ACLs that match at least one filter."""
        return [*dict.fromkeys(acl_id for lists in self._found.values() for found in lists for acl_id, _ in found)]

    def of(self, acl_filter: AclFilter) -> list[KeyedAcl]:
        """Return the ACLs passed to `compare` that match this filter, each with its id."""
        return [keyed for found in self._found.get(acl_filter, ()) for keyed in found]
