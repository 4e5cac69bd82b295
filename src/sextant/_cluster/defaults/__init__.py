"""The default configuration of the metrics server and the Collector: files, scrape jobs and alert rules."""
