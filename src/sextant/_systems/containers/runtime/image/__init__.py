"""Local images: pull, import, the image store, and unpacking to snapshots."""
