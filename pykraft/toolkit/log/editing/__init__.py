"""Writes edited and anonymised copies of logs and journals."""
