"""Import a database dump and a folder of files from the operator's computer into the cluster."""
