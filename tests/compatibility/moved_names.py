"""A pytest plugin for the tests of 0.7.0 and earlier, which import Java's rules from the modules that had them."""

import sys


def pytest_sessionstart():
    from pykraft.common.java import numbers, text, znode_paths
    from pykraft.config import values
    from pykraft.zookeeper.fake import tree

    sys.modules["pykraft.protocol.java_double"] = numbers
    values.split_like_java = text.split
    tree.valid_path = znode_paths.is_znode_path
