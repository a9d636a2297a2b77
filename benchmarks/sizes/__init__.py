"""Real data sizes: each operation at a reference size and at a tenth of it, beside the plain tool in the same run."""
