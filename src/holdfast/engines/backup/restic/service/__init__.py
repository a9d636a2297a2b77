"""The server-side program that backs up applications' files to several repositories."""
