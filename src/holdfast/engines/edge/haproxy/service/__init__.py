"""Server-side programs that inspect HAProxy, and switch applications between modes such as open and maintenance."""
