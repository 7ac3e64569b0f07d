"""A pytest plugin for the tests of 0.7.0 and earlier, which expect some internal names at their former places."""

import sys


def pytest_sessionstart():
    from pykraft.common.java import numbers, text, znode_paths
    from pykraft.config import values
    from pykraft.migration import passwords
    from pykraft.zookeeper.fake import tree

    sys.modules["pykraft.protocol.java_double"] = numbers
    values.split_like_java = text.split
    tree.valid_path = znode_paths.is_znode_path
    passwords.CIPHER_ALGORITHM, _, passwords.KEY_LENGTH_BITS, passwords.ITERATIONS = passwords.SecretForm()
