"""The node of a user who is not root: the same agent and runtime, in namespaces in which that user is root.

Promises: containers outlive the node's process, as with root; everything in the namespaces ends with their first process.
Does not: give containers limits, or the machine's shell a way to pods and services but ``port-forward``.
"""
