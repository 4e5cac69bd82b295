"""An ephemeral cluster: all of ``sextant up`` inside namespaces of its own, which end with the process that asked.

Promises: it shares no port, address, link, firewall table or mount with the machine or another cluster; once its
starter is done or dead, no process, cgroup or file of it remains. Does not: stop pods gracefully, or keep a
``hostPath`` or a privileged container from the machine.
"""
