"""Fixtures of the codec's tests."""

from collections.abc import Iterator

import pytest

from tests.protocol.compiled import compiled


@pytest.fixture(scope="module", params=[True, False], ids=["runs", "no runs"])
def codec(request: pytest.FixtureRequest) -> Iterator[None]:
    """Run a module's tests twice: with and without the codec's bulk handling of equal-shaped array elements."""
    with compiled(runs=request.param):
        yield
