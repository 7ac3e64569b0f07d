"""Raises the errors that fault rules inject into group requests, and makes the group's state consistent with them."""

from contextlib import suppress
from typing import Any

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import GroupCoordinator
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode


def raise_injected(context: ClientContext, request: Any) -> None:
    """Raise the ApiError that a fault rule has injected into a group request, unless it targets a single topic.

    The group is first changed to match the error. For UNKNOWN_MEMBER_ID and FENCED_MEMBER_EPOCH the member is removed,
    so that it can join again. For REBALANCE_IN_PROGRESS a rebalance begins.
    """
    injected = context.injected
    if injected is None or injected.topic is not None:
        return
    with suppress(ApiError):  # NOT_COORDINATOR: this broker has no group to change.
        shard = context.part(GroupCoordinator).shard(request.group_id)
        with shard.changing(request.group_id) as (group, now_s):
            if injected.code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH) and request.member_id:
                group.leave_all([(request.member_id, getattr(request, "group_instance_id", None))], now_s)
            elif injected.code is ErrorCode.REBALANCE_IN_PROGRESS:
                group.force_rebalance(now_s)
    raise injected.as_error()
