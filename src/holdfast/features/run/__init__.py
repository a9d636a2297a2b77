"""Run the operator's commands, shells and database clients on servers."""
