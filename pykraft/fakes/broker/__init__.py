"""The fake broker: registers, sends heartbeats, follows the metadata log and serves clients from memory."""
