"""The rules that name a cause where a program's failure agrees with a fact: its mounts, variables, files or sockets.

They serve every ``App``. Only ``host_files`` and ``permissions`` do I/O, for the collector.
"""
