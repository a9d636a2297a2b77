"""``holdfast app restart``: restart a layer, host by host."""
