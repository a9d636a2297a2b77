"""From a `Spec` to the `Design`: the desired state of every server, as one pure value."""
