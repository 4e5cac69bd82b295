"""The store's log as files: frames, segments, appending, rewriting, recovery. The format is in docs/format/store.md."""
