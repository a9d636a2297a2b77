"""The commands with which users try a cluster out: labs, drills, load tests and the demo."""
