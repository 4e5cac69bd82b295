"""Sends Sextant and kube-apiserver the untidy requests that real clients send, and compares the outcomes.

``generator`` varies one thing in a valid request, using the ``spellings`` that the object's schema suggests. ``runner``
sends each request to both servers. It compares the verdict and what is stored, and has Go read what Sextant stored.
``accepted.txt`` lists the accepted differences with their reasons.
"""
