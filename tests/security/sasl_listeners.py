"""Users and settings of a listener with SASL."""

from typing import Any

from tests.security.tls_listeners import AUTHORIZER

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
ADMINS, ALICES = "secret-of-admin", "secret of alice, ü"


def sasl(protocol: str = "SASL_PLAINTEXT", **settings: Any) -> dict[str, Any]:
    """Return controller settings for a SASL listener on which the super user `admin` can log in with PLAIN."""
    return {
        "listener_security_protocol_map": f"CONTROLLER:{protocol}",
        "sasl_enabled_mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "listener_name_controller_plain_sasl_jaas_config": f'{PLAIN} required user_admin="{ADMINS}";',
        "authorizer_class_name": AUTHORIZER,
        "super_users": "User:admin",
        **settings,
    }


def login(mechanism: str, user: str, password: str) -> dict[str, str]:
    """A client's settings, as in the file for --command-config."""
    module = PLAIN if mechanism == "PLAIN" else SCRAM
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.jaas.config": f'{module} required username="{user}" password="{password}";',
    }


ADMIN = login("PLAIN", "admin", ADMINS)
