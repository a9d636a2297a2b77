"""The program that keeps the term on every host of a cluster with two sites."""
