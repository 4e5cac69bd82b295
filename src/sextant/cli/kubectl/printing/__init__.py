"""How objects become output: tables drawn by the server, and the formats of ``-o``."""
