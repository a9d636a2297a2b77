"""The application that a soak test releases into its cluster."""
