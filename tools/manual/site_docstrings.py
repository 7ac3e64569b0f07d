"""Adapts the docstrings and signatures of the Python reference to a reader who does not see the source."""

import re
from importlib import import_module
from typing import Any, Final

import griffe

_EXAMPLE: Final = re.compile(r"(?:^(?:>>>|\.\.\.) ?.*\n?)+", re.MULTILINE)
_CONTEXT_MANAGERS: Final = {
    "contextlib.contextmanager": "ContextManager",
    "contextlib.asynccontextmanager": "AsyncContextManager",
}


class Signatures(griffe.Extension):
    """A griffe extension that shows the values of constant defaults, and the return types of context managers."""

    def on_function_instance(self, *, func: griffe.Function, **rest: Any) -> None:
        """Replace constant names in defaults with their values, and show a context manager's return type.

        Called by griffe.
        """
        for parameter in func.parameters:
            if isinstance(parameter.default, griffe.ExprName) and parameter.default.name.isupper():
                value = getattr(import_module(func.module.path), parameter.default.name, None)
                if type(value) in (int, float, str):
                    parameter.default = f"{value:_}" if isinstance(value, int) and value > 9999 else repr(value)
        for decorator in func.decorators:
            name = _CONTEXT_MANAGERS.get(decorator.callable_path)
            if name is not None and isinstance(func.returns, griffe.ExprSubscript):
                inner = func.returns.slice
                yielded = inner.elements[0] if isinstance(inner, griffe.ExprTuple) else inner
                func.returns = griffe.ExprSubscript(name, yielded)


class Examples(griffe.Extension):
    """A griffe extension that turns `>>>` examples into code blocks. Markdown would render them as quotations."""

    def on_instance(self, *, obj: griffe.Object, **rest: Any) -> None:
        """Turn the `>>>` examples in an object's docstring into code blocks. Called by griffe."""
        if obj.docstring is not None:
            obj.docstring.value = with_code_blocks(obj.docstring.value)


def with_code_blocks(docstring: str) -> str:
    """Return a docstring with its `>>>` examples turned into Markdown code blocks."""
    return _EXAMPLE.sub(_as_code, docstring)


def _as_code(found: re.Match[str]) -> str:
    return f"```python\n{re.sub(r'^(?:>>>|[.]{3}) ?', '', found[0], flags=re.MULTILINE).rstrip()}\n```\n"
