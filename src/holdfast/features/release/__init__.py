"""``holdfast release``: deploy an application, or roll it back."""
