"""The operators ``file_output`` and ``stdout``, which write entries as lines of JSON or by a template."""
