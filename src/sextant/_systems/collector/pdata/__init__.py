"""The pipeline data model (pdata): encoded OTLP that is decoded lazily, only as deeply as needed."""
