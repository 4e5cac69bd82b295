"""Building container images from a declarative recipe or a Dockerfile."""
