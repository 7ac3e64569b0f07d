import sys
from pathlib import Path

import pytest

from pykraft.errors import MissingExtraError
from pykraft.lab.security import Security


def test_a_sasl_lab_without_the_sasl_package_fails_with_the_extra_to_install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "puresasl", None)
    with pytest.raises(
        MissingExtraError, match=r"a cluster with sasl_ssl needs .*: install pykraft again with the extra \[tls\]"
    ):
        Security(tmp_path, "sasl_ssl")
    assert Security(tmp_path, "ssl").zookeeper_login is None
