"""Generated migration procedures ("stories"): an operator's steps through a whole migration, with mistakes."""
