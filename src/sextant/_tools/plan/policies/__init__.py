"""Judges a change by the enforcing policies of Kyverno and Gatekeeper, whose webhooks the copy cannot call.

After the rehearsal, its writes become admission *requests*. Each engine turns its policies into *rules*, and each rule
allows a request, refuses it, or is *undecided*. Undecided is the answer to everything that is unknown or not
implemented, so that the other two can be trusted. Rules in CEL run here; the others go to the engine's own program.

The models are Kyverno 1.19 and Gatekeeper 3.23.
"""
