"""Reading, applying, undoing and pruning manifests: for ``dev``, pipelines, tests and the folder ``manifests/``."""
