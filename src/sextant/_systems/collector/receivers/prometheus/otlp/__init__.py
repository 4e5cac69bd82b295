"""The loops that turn a scrape's columns into OTLP's bytes. They are meant to be compiled by mypyc, and run without."""
