"""Features built on the six systems: model serving, pipelines, admission policies and image policies."""
