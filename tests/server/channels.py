"""A helper that inspects the channels on which a migrating controller sends requests to ZooKeeper-mode brokers."""


def is_sending(channels):
    """Return whether any metadata update for a ZooKeeper-mode broker is still unsent or unacknowledged."""
    waiting = (channel.queue or channel.needs_full for channel in channels._channels.values())
    return bool(channels._unsent or channels._held or any(waiting))
