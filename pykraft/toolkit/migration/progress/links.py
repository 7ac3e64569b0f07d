"""The node-to-node connections that a migration introduces, with their names for error messages."""

from enum import StrEnum


class Link(StrEnum):
    """A type of connection between nodes, each with its own address, certificates, login and permissions."""

    CONTROLLER_TO_BROKER = "controller-to-broker connection"
    BROKER_TO_CONTROLLER = "broker-to-controller connection"
    CONTROLLER_TO_CONTROLLER = "controller-to-controller connection"
    CONTROLLER_TO_ZOOKEEPER = "controller-to-ZooKeeper connection"

    @property
    def advice(self) -> str:
        """What an operator checks if this connection does not work."""
        return f"check the {self}: its address, certificates and login, and that {_RIGHTS[self]}"


_RIGHTS = {
    Link.CONTROLLER_TO_BROKER: "the controller's principal has ClusterAction at the brokers",
    Link.BROKER_TO_CONTROLLER: "the broker's principal is in the controllers' super.users",
    Link.CONTROLLER_TO_CONTROLLER: "every controller's principal is in the super.users of all controllers",
    Link.CONTROLLER_TO_ZOOKEEPER: "the ACLs of Kafka's znodes and of /migration let the controller write",
}
