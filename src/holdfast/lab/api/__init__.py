"""The imitated APIs and metadata services of providers: slow, limited, and sometimes unwilling."""
