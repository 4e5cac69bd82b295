"""Brings a project's containers, networks and volumes to the state that its files describe, and removes them again.

``cluster`` has all that needs the API server. It is imported only when there is such work.
"""
