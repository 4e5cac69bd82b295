"""The ``routing`` connector, which routes telemetry to pipelines by OTTL conditions."""
