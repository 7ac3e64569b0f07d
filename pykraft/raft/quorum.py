"""The former home of `pykraft.raft.requests.FETCH_BYTES_MAX`."""

from pykraft.raft.requests import FETCH_BYTES_MAX as FETCH_BYTES_MAX
