"""Node garbage collection: orphaned pods, unused images, and pods over their storage limits."""
