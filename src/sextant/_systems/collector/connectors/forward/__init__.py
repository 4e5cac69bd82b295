"""The ``forward`` connector, which passes data from one pipeline to others."""
