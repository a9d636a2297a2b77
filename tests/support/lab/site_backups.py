"""Restoring a database at two sites."""

from tests.support.lab.cluster import LabCluster

FOLLOWS_S = 240.0


def restore(cluster: LabCluster, *words: str, expect: int = 0) -> str:
    return " ".join(cluster.holdfast("restore", *words, "-y", expect=expect, timeout_s=600).stderr.split())
