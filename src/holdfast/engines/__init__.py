"""The programs that a cluster is made of, grouped by the layer of the cluster file. `catalog.py` lists them."""
