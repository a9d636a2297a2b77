"""A cluster's design document: whether it meets the owner's goals, its servers and price, and its failure modes."""
