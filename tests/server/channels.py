"""Looks into the channels from a migrating controller to its ZooKeeper-mode brokers."""


def is_sending(channels):
    """Return whether a broker with a channel has not responded to all changes yet."""
    waiting = (channel.queue or channel.needs_full for channel in channels._channels.values())
    return bool(channels._unsent or channels._held or any(waiting))
