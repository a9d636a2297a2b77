"""An application's source folder: which files belong to a release, and how it is built."""
