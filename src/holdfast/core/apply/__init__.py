"""``holdfast apply``: change the servers stage by stage, with health gates and draining."""
