"""Wraps the context managers that start nodes, to give clear errors for a wrong argument or a missing `with`."""

from collections.abc import Callable
from contextlib import AsyncContextDecorator, ContextDecorator
from functools import wraps
from typing import Any, NoReturn, Self, cast

from pykraft.faults.mistakes import ArgumentError, FunctionT, explain, explained

unentered: dict[str, str] = {}
"""Advice for pytest's summary about a forgotten `with`, keyed by function name, such as `cluster`.

An entry is added when the function is called, and removed when its context manager is entered.
"""


class _NotEntered:
    """Wraps the context manager that `start` returns. `_statement` is `with` or `async with`, for error messages."""

    _statement: str

    def __init__(self, start: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        self._call, self._name = (start, args, kwargs), start.__name__
        self._manager = explained(start)(*args, **kwargs)
        unentered[self._name] = self._advice()

    def _recreate_cm(self) -> Self:
        """Return a fresh context manager. contextlib needs one for each call of a decorated function."""
        return type(self)(*self._call)

    def _advice(self) -> str:
        return f"{self._name}() starts only in a block: write `{self._statement} {self._name}(…) as handle:`"

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(name if name.startswith("_") else f"{name}: {self._advice()}")


class _Block(_NotEntered, ContextDecorator):
    _statement = "with"

    def __enter__(self) -> Any:
        __tracebackhide__ = True
        unentered.pop(self._name, None)
        try:
            return self._manager.__enter__()
        except Exception as error:
            explain(error, *self._call)
            raise

    def __exit__(self, *error: object) -> Any:
        return self._manager.__exit__(*error)

    async def __aenter__(self) -> NoReturn:
        unentered.pop(self._name, None)
        raise ArgumentError(f"{self._advice()}. For `async with` there are async_cluster() and its like")

    __aexit__ = None
    """Defined so that a mistaken `async with` reaches `__aenter__`, which raises a helpful error.

    The value None keeps `isinstance(block, AbstractAsyncContextManager)` false.
    """


class _AsyncBlock(_NotEntered, AsyncContextDecorator):
    _statement = "async with"

    async def __aenter__(self) -> Any:
        unentered.pop(self._name, None)
        return await self._manager.__aenter__()

    async def __aexit__(self, *error: object) -> Any:
        return await self._manager.__aexit__(*error)

    def __enter__(self) -> NoReturn:
        unentered.pop(self._name, None)
        raise ArgumentError(self._advice())

    __exit__ = None
    """Defined so that a mistaken plain `with` reaches `__enter__`, which raises a helpful error.

    The value None keeps `isinstance(block, AbstractContextManager)` false.
    """


def explained_block(start: FunctionT) -> FunctionT:
    """Decorate a function that returns a context manager, so that misuse raises an error with advice."""
    return cast("FunctionT", wraps(start)(lambda *args, **kwargs: _Block(start, args, kwargs)))


def explained_async_block(start: FunctionT) -> FunctionT:
    """Decorate a function that returns an async context manager, so that misuse raises an error with advice."""
    return cast("FunctionT", wraps(start)(lambda *args, **kwargs: _AsyncBlock(start, args, kwargs)))
