"""Leaders and followers: a broker's replicas, their fetchers, and the ISR changes that a leader requests."""
