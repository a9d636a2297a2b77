"""The design document of a cluster, written for its owners, reviewers and future operators."""
