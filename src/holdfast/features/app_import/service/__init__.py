"""The part of an import that runs on the cluster's servers."""
