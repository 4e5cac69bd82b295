"""Sends the same sequences of requests to Sextant's engine and to Docker's, and compares what a client can observe.

``generator`` draws each step from the seed and from what exists on Docker, with the bodies of ``settings``.
``sloppy`` writes them with the ``spellings`` of careless and old clients.
A ``session`` plays it on one engine and waits until its effects are complete. ``symbols`` replaces generated values.
``comparison`` finds the differences, and knows those of ``accepted.txt``. ``runner`` groups them by kind.

A sequence lists and prunes only its own objects, so others may use the engines meanwhile.
"""
