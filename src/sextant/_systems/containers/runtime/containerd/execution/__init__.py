"""What lies behind the Containers and Tasks services.

A container is a record. A task is a container's running instance: an init process and any exec processes. Each process
that a client starts has a monitor of its own, which outlives the daemon and keeps the stdio and the exit status. The
files are described in docs/format/node.md. Pods are not copied: ``pods`` presents the CRI's own records.
"""
