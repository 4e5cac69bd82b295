"""The on-disk storage of the store's log: frames, segment files, appending, defragmentation and recovery.

The format is described in docs/format/store.md.
"""
