"""Sends untidy requests to Sextant's collector and metrics server and to their originals, and compares the outcomes.

``documents`` derives valid messages from the protobuf schemas, and encodes them. ``variations`` changes one thing in
such a message or in its headers. ``runner`` compares the verdicts and what is exported or stored, and has the
originals read what Sextant gives back. ``accepted.txt`` lists the accepted differences with their reasons.
"""
