"""The whole cluster as one frozen value. The design is pure: the same input always gives the same digest."""
