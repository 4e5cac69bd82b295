"""The ``explorer`` exporter, which stores recent traces and logs on disk and serves a web UI to browse them."""
