"""The layer ``database``: PostgreSQL with etcd and early failover, and MariaDB."""
