"""For tests of schedulers and their plug-ins: nodes that are only documents, and a checker of placements."""
