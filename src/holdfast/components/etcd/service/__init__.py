"""Programs for servers: how a member starts, stops, joins and leaves."""
