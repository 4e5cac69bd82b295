"""The ``prometheus`` exporter, which exposes the latest value of every metric for scraping."""
