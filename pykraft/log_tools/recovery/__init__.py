"""`pykraft log recover`: a new quorum from what is left of one that has lost its majority."""
