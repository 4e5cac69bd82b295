"""The default configuration of the metrics and telemetry systems: files, scrape jobs and alert rules."""
