"""Capturing a cluster: the one mechanism under backups and snapshots.

A database survives a copy of its files if all of them are of one moment, as after a crash. So ``procedure`` copies the
volumes while their pods run, has ``pods`` freeze those, and copies only what has changed since. ``ledger`` knows what
was copied, and ``changes`` when a file's times prove that a copy is current. The result goes to one of the ``sinks``: a
directory, or an archive with an ``index`` of checksums.

Pods control the contents of their volumes, so no link inside a volume is ever followed.
"""
