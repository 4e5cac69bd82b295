"""The operators ``file_output`` and ``stdout``, which write entries as lines of JSON."""
