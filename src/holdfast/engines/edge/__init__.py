"""The layer ``edge``: TLS, public certificates, load balancing and the floating address."""
