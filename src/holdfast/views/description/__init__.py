"""The design document of a cluster: whether it fits, its servers and price, and what each failure costs."""
