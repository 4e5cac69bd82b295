"""Keeping the disk usable: leftovers of deleted pods, unused images, pods over their storage limits."""
