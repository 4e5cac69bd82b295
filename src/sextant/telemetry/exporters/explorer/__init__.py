"""The exporter ``explorer``: recent traces and logs on disk, and pages to look at them."""
