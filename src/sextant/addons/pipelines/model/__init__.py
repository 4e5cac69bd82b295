"""What tasks and pipelines share: their kinds, variables, parameters, conditions and validation. No I/O."""
