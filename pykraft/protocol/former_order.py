"""Lets generated message classes accept positional arguments in an older field order, for compatibility."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from pykraft.protocol.layout import Field, layout

_TYPES: Final[dict[str, type]] = {"string": str, "uuid": bytes}


class AcceptsFormerOrder(msgspec.StructMeta):
    """A metaclass for messages that also accept positional arguments in an older field order, `FORMER_ORDER`.

    The older order applies when the arguments' types fit it and do not fit the current order.
    """

    FORMER_ORDER: tuple[str, ...]

    def __call__(cls: Any, *values: Any, **named: Any) -> Any:  # noqa: N805 - a metaclass
        if 0 < len(values) <= len(cls.FORMER_ORDER):  # The decoders pass every field, which is more.
            fields = {field.attr: field for field in layout(cls)}

            def fit(order: tuple[str, ...]) -> bool:
                return all(_fits(value, fields.get(name)) for name, value in zip(order, values, strict=False))

            if not fit(cls.__struct_fields__) and fit(cls.FORMER_ORDER):
                return super().__call__(**dict(zip(cls.FORMER_ORDER, values, strict=False)), **named)
        return super().__call__(*values, **named)


def _fits(value: object, field: Field | None) -> bool:
    """Return whether the value has the field's type. A `field` of None means `unknown_tagged_fields`."""
    if field is None:
        return isinstance(value, tuple)
    if value is None:
        return bool(field.nullable)
    return isinstance(value, list | tuple if field.is_array else _TYPES.get(field.kind, int))
