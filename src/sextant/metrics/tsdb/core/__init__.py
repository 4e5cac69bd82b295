"""What heads and blocks share: series as numbers, their selection, and the joining of their samples."""
