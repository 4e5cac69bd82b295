"""Records whom each pod calls, and which calls and lookups fail.

Everything is observed in the pod's own network namespace. There a Service's address is not yet translated, loopback is
visible, and any name server's replies arrive. Only drops by a policy are counted outside, where they happen.
"""
