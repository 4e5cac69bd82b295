"""Output printers: server-side tables and the ``-o`` formats."""
