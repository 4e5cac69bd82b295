"""The containers as every service sees them: their records, files and current runs."""
