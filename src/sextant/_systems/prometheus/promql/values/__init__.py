"""The value types of PromQL evaluation: inputs, intermediate frames and results."""
