"""A project on the Docker engine. All of it blocks, and imports little: most commands take less time than an import."""
