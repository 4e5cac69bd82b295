"""The model shared by tasks and pipelines: kinds, variables, parameters, conditions and validation. No I/O."""
