"""The soak test: a seeded sequence of operations and faults on one long-running lab cluster.

Its workload is the *till*, a small checkout application that stores orders and uploads.
"""
