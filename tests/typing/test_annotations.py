"""Tools such as validators and documentation builders can evaluate the annotations of the public API."""

import inspect
import typing

import pytest

import pykraft
from pykraft import testing

PUBLIC = [(module, name) for module in (pykraft, testing) for name in module.__all__ if callable(getattr(module, name))]


@pytest.mark.parametrize(("module", "name"), PUBLIC, ids=[name for _, name in PUBLIC])
def test_the_annotations_of_a_public_function_or_class_evaluate(module, name):
    public = getattr(module, name)
    members = inspect.getmembers_static(public) if inspect.isclass(public) else []
    functions = [public, *(getattr(each, "fget", each) for key, each in members if key == "__init__" or key[0] != "_")]
    hints = [typing.get_type_hints(each) for each in functions if inspect.isfunction(each) or each is public]
    assert not [hint for each in hints for hint in each.values() if isinstance(hint, str | typing.ForwardRef)]
