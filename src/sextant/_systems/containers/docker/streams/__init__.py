"""What goes into and comes out of a container's processes: attach, logs, exec, statistics and process lists.

The pod's monitor holds a container's stdio and writes its log, so both outlast the engine. An exec's stdio is the
engine's. A slow client slows the process, as in Docker, and no output is dropped.
"""
