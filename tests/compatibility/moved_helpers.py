"""A pytest plugin for the tests of 0.5.0 and earlier, which expect some internal helpers in the package.

Without it, most of their tests with real brokers fail at an import, and say nothing about the package's behaviour.
"""


def pytest_sessionstart():
    # pytest has to load pykraft's own plugin before anything else imports the package.
    from pykraft.lab import clients, jars
    from pykraft.security import kerberos
    from pykraft.server.migration.broker_channels import BrokerChannels
    from tests.lab.helpers import ensure_metadata_shell, require_whole
    from tests.server.channels import is_sending

    clients.require_whole = require_whole
    jars.ensure_metadata_shell = ensure_metadata_shell
    kerberos._load_library = kerberos.load_library
    BrokerChannels.is_sending = property(is_sending)
