"""Renders the tables of configs, quotas, ACLs, users, nodes and elections."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Sized
from functools import lru_cache
from typing import Any, Final, NamedTuple

from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.controller.secrets import is_secret_config
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Endpoint
from pykraft.toolkit.log.records.formatting import (
    broker_state,
    clock,
    code_text,
    entity_text,
    feature_text,
    mechanism_text,
    quota_text,
    resource_text,
)
from pykraft.toolkit.ui.address import ClusterAddress
from pykraft.toolkit.ui.elements import Element, e
from pykraft.toolkit.ui.paging import page_at, pager
from pykraft.toolkit.ui.tracks import Election

ROWS_MAX: Final = 500
UNCUT_MAX: Final = 20
"""A cell with a longer text may be cut, and so has a tooltip."""

Row = tuple[str, ...]


class Moment(NamedTuple):
    """The metadata image at one offset of the log, and the elections until that offset."""

    image: MetadataImage
    elections: Sequence[Election]


class Table(NamedTuple):
    """The definition of a UI tab that lists one kind of metadata, such as ACLs.

    `count` returns the number of entries shown in the tab's title, and must be fast. `rows` returns all rows.
    """

    title: str
    columns: Row
    count: Callable[[Moment], int]
    rows: Callable[[Moment], Iterable[Row]]


def table(found: Table, moment: Moment, address: ClusterAddress) -> Iterator[Element]:
    """Render a page of a metadata table."""
    rows = [*found.rows(moment)]
    if not rows:
        yield e("p", f"No {found.title} at this moment.", class_="empty")
        return
    shown = page_at(address.skip, len(rows), ROWS_MAX)
    head = e("thead", e("tr", *(e("th", title, scope="col") for title in found.columns)))
    body = e("tbody", *map(_row, rows[shown.start : shown.stop]))
    yield e("div", e("table", head, body, class_="list"), class_="wide")
    if pages := pager("Rows", shown, len(rows), ROWS_MAX, lambda skip: address.link(skip=skip)):
        yield pages


@lru_cache(4 * ROWS_MAX)
def _row(row: Row) -> Element:
    return e("tr", *(e("td", e("bdi", text), title=text if len(text) > UNCUT_MAX else None) for text in row))


def _configs(moment: Moment) -> Iterator[Row]:
    for resource, values in sorted(moment.image.configs.items()):
        for name, value in sorted(values.items()):
            yield resource_text(resource), name, "(secret)" if is_secret_config(resource.type, name) else value


def _quotas(moment: Moment) -> Iterator[Row]:
    for entity, values in moment.image.client_quotas.items():
        for name, value in sorted(values.items()):
            yield entity_text(entity), name, quota_text(value) or ""


def _acls(moment: Moment) -> Iterator[Row]:
    for acl in moment.image.acls.values():
        yield (
            acl.principal,
            code_text(AclPermission, acl.permission_type),
            code_text(AclOperation, acl.operation),
            f"{code_text(AclResourceType, acl.resource_type)} {acl.resource_name}",
            code_text(PatternType, acl.pattern_type),
            acl.host,
        )


def _users(moment: Moment) -> Iterator[Row]:
    for key, credential in sorted(moment.image.scram.items()):
        yield key.user, mechanism_text(key.mechanism), f"{credential.iterations} iterations"
    for token in moment.image.delegation_tokens.values():
        yield token.owner, "delegation token", token.token_id


def _nodes(moment: Moment) -> Iterator[Row]:
    for key, broker in sorted(moment.image.brokers.items()):
        details = f"{broker_state(broker)}, epoch {broker.epoch}, rack {broker.rack or 'none'}"
        yield f"broker {key}", _addresses(broker.listeners), details
    for key, controller in sorted(moment.image.controllers.items()):
        yield f"controller {key}", _addresses(controller.listeners), ""
    for name, level in sorted(moment.image.features.items()):
        yield name, feature_text(name, level) or "", "feature"


def _quorum(moment: Moment) -> Iterator[Row]:
    for _, time_ms, epoch, message in reversed(moment.elections):
        voters, granting = (
            ", ".join(str(voter.voter_id) for voter in group) for group in (message.voters, message.granting_voters)
        )
        yield str(epoch), clock(time_ms, with_day=True, with_ms=True), str(message.leader_id), granting, voters


def _values(by_owner: Mapping[Any, Sized]) -> int:
    return sum(map(len, by_owner.values()))


def _addresses(listeners: Iterable[Endpoint]) -> str:
    return ", ".join(f"{each.name}://{each.host}:{each.port}" for each in listeners)


TABLES: Final = {
    "configs": Table("configs", ("Of", "Name", "Value"), lambda moment: _values(moment.image.configs), _configs),
    "quotas": Table("quotas", ("Of", "Name", "Value"), lambda moment: _values(moment.image.client_quotas), _quotas),
    "acls": Table(
        "ACLs",
        ("Principal", "Permission", "Operation", "Resource", "Pattern", "Host"),
        lambda moment: len(moment.image.acls),
        _acls,
    ),
    "users": Table(
        "credentials",
        ("User", "Kind", "Details"),
        lambda moment: len(moment.image.scram) + len(moment.image.delegation_tokens),
        _users,
    ),
    "nodes": Table(
        "nodes and features",
        ("Name", "Value", "Details"),
        lambda moment: len(moment.image.brokers) + len(moment.image.controllers) + len(moment.image.features),
        _nodes,
    ),
    "quorum": Table(
        "elections",
        ("Epoch", "Since", "Leader", "Elected by", "Voters"),
        lambda moment: len(moment.elections),
        _quorum,
    ),
}
"""The metadata tables, by the name of their tab."""
